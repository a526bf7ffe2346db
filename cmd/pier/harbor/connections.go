package harbor

import (
	"fmt"
	"slices"
	"strings"

	"pier/api/client"
	"pier/cmd/pier/apply"
	"pier/fsm"
	"pier/images"
	"pier/images/remote"
	"pier/images/webhook"
	"pier/internal/egress"
	"pier/internal/pattern"
)

type hook struct {
	ID      int
	Name    string
	Enabled bool
	Events  []string `json:"event_types"`
	Targets []struct {
		Type, Address string
		AuthHeader    string `json:"auth_header"`
		Format        string `json:"payload_format"`
		Insecure      bool   `json:"skip_cert_verify"`
	}
}

type registry struct {
	ID         int
	Type, URL  string
	Insecure   bool
	Credential struct {
		User string `json:"access_key"`
	}
}

const insecureComment = "the unchecked certificate for %q, because Pier always checks; add its `ca` if necessary"

// maxWebhookStem leaves room for the ID that claim may append to a webhook's name.
const maxWebhookStem = 56

// addWebhook adds a webhook to its project's file, so that the team keeps it, and it reaches only allowed hosts.
func (t *translation) addWebhook(file *apply.File, p project, h hook) {
	stem := fmt.Sprintf("%.*s", maxWebhookStem, p.Name+"-"+slug(h.Name))
	label := p.Name + "/" + h.Name

	types := translateEvents(file, label, h.Events)

	for _, target := range h.Targets {
		host := webhook.Webhook{URL: target.Address}.Host()

		switch {
		case len(types) == 0:
			continue
		case !h.Enabled || t.settings.text("notification_enable") == "false":
			omit(file, "the webhook %q, because it is disabled", label)
			continue
		case target.Format == "CloudEvents":
			omit(file, "the webhook %q, because Pier's CloudEvents have other fields", label)
			continue
		case len(file.Webhooks) == images.MaxPerTeam || len(t.WebhookHosts) == images.MaxForAllTeams:
			omit(file, "the webhook %q, because teams can have no more", label)
			continue
		case len(p.Name) >= maxWebhookStem:
			omit(file, "the webhook %q, because its project's name is too long", label)
			continue
		case !egress.Hosts{host}.Allows(target.Address):
			omit(file, "the webhook %q, because its host is invalid", label)
			continue
		case target.Insecure:
			omit(file, insecureComment, label)
		}

		name := t.claim(stem, h.ID)
		t.WebhookHosts[name] = host

		entry := apply.Webhook{
			Name:         name,
			URLFile:      t.addSecret(name+".url", target.Address),
			SecretFile:   t.addSecret(name+".header", target.AuthHeader),
			Registry:     t.client.Name().Host(),
			Repositories: []string{p.pattern()},
		}

		if slices.Contains(types, fsm.EventVulnerable) {
			entry.Types = types
		}

		entry.Format = webhook.FormatHarbor
		if target.Type == "slack" {
			entry.Format = webhook.FormatSlack
		}
		file.Webhooks = append(file.Webhooks, entry)
	}
}

// translateEvents returns Pier's types for the events of a webhook, and notes in the file what will differ.
func translateEvents(file *apply.File, label string, events []string) []string {
	var types, others []string
	for _, event := range events {
		switch event {
		case "PUSH_ARTIFACT":
			types = append(types, fsm.EventPushed)
		case "SCANNING_COMPLETED":
			types = append(types, fsm.EventVulnerable)
			omit(file, "the scans without new findings for the webhook %q, because Pier announces only news", label)
		default:
			others = append(others, event)
		}
	}

	if len(others) > 0 {
		omit(file, "the events %q of the webhook %q, because only pushes and completed scans have an equivalent",
			others, label)
	}
	return types
}

// addSecret stores a secret that Harbor has revealed, and returns its path, which is empty for an empty secret.
func (t *translation) addSecret(name, value string) apply.SecretFile {
	if value == "" {
		return ""
	}

	path := "secrets/" + name
	t.files[path] = []byte(value + "\n")
	return apply.SecretFile(path)
}

// addUpstream turns a proxy cache into a pull-through cache with the same image names.
func (t *translation) addUpstream(p project, r registry) {
	file := &t.global
	if r.Type == "docker-hub" {
		r.URL = remote.DockerHub // Harbor has the address of the website.
	}

	name, address := remote.ParseName(r.URL)
	if slices.ContainsFunc(file.Upstreams, func(u apply.Upstream) bool { return u.Name == string(name) }) {
		omit(file, "the proxy cache %q, because Pier has one cache for each registry", p.Name)
		return
	}
	if r.Insecure && strings.HasPrefix(address, "https:") {
		omit(file, insecureComment, p.Name)
	}

	entry := apply.Upstream{Name: string(name), Settings: client.UpstreamSettings{"url": address, "as": p.Name}}
	if r.Type == "aws-ecr" {
		omit(file, "the access key of the proxy cache %q, because Pier uses a credential helper for ECR", p.Name)
	} else if user := r.Credential.User; user != "" {
		entry.Settings["user"] = user
		entry.PasswordFile = t.needSecret(p.Name+".password", user)
	}

	// Harbor serves whatever its credentials can read. A public project would publish that, so there it takes a decision.
	hasCredentials := r.Type == "aws-ecr" || r.Credential.User != ""
	if hasCredentials && p.Metadata["public"] == "true" {
		omit(file, "the private images behind the public proxy cache %q; to serve them, set allow and also-public", p.Name)
	} else if hasCredentials {
		entry.Settings["allow"] = pattern.All
	}

	file.Upstreams = append(file.Upstreams, entry)
}

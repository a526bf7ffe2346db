package harbor

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"time"

	"pier/api/client"
	"pier/cmd/pier/apply"
	"pier/images/remote"
	"pier/internal/pattern"
)

// Summary says what the user has to do before the translated files can be applied.
type Summary struct {
	Projects int `json:"projects"`
	// Omitted counts the comments about settings that have no safe equivalent.
	Omitted int `json:"omitted"`
	// Users must exist in Pier. Unless they are local, they come from an identity provider.
	Users         []string `json:"users"`
	UsersAreLocal bool     `json:"users_are_local"`
	// ManualGrants lists the grants of the users who are left out, by their names in Harbor.
	ManualGrants []client.Grant `json:"manual_grants,omitempty"`
	// LoginSettings holds the settings by which Harbor restricts logins. The files don't configure a provider.
	LoginSettings map[string]string `json:"login_settings"`
	// Groups maps the name or DN of each of the identity provider's groups to the name that the files use.
	Groups map[string]string `json:"groups"`
	// Secrets maps each file that the user has to supply to the login whose secret belongs there.
	Secrets map[string]string `json:"secrets"`
	// WebhookHosts maps each webhook to its host, which an administrator has to allow.
	WebhookHosts map[string]string `json:"webhook_hosts"`
	// Exports lists the commands that replace the replication rules that push to other registries.
	Exports []Export `json:"exports,omitempty"`
	// Collisions describes what Pier already has under Harbor's names.
	Collisions []string `json:"collisions,omitempty"`
	// Held names the files with the colliding entries, which `pier apply` skips when it reads the directory.
	Held []string `json:"held,omitempty"`
}

// translation holds what has been read from Harbor as a whole, and the result so far.
type translation struct {
	Summary
	client *remote.Client

	projects   []project
	groups     []group
	registries []registry
	allowlist  allowlist
	settings   configuration

	// global is the administrators' file. It also gets those parts of a project that its owners can't manage in Pier.
	global     apply.File
	held       apply.File // the entries that collisions have removed from global
	namespaces []*namespace
	files      map[string][]byte
	taken      map[string]bool // the names of accounts and webhooks, in lower case
}

// namespace is a translated project.
type namespace struct {
	project
	repositories []repository
	file         *apply.File
	fileName     string
}

func newTranslation(c *remote.Client) *translation {
	summary := Summary{
		LoginSettings: map[string]string{},
		Groups:        map[string]string{},
		Secrets:       map[string]string{},
		WebhookHosts:  map[string]string{},
	}
	return &translation{Summary: summary, client: c, files: map[string][]byte{}, taken: map[string]bool{}}
}

// Translate reads Harbor's configuration as an administrator, and writes files for `pier apply` into a new directory.
// If any request fails, it writes nothing, because a missing rule could make the others delete too much.
// It reads Pier as an administrator too, to find collisions.
func Translate(ctx context.Context, c *remote.Client, pier *client.Client, dir string) (Summary, error) {
	t := newTranslation(c)

	err := t.run(ctx)
	if errors.Is(err, errRefused) {
		return Summary{}, fmt.Errorf("%w; the source must be Harbor 2, and --user one of its administrators", err)
	}
	if err != nil {
		return Summary{}, err
	}

	if err := t.holdCollisions(ctx, pier, dir); err != nil {
		return Summary{}, err
	}
	if err := t.saveAll(); err != nil {
		return Summary{}, err
	}

	if err := os.Mkdir(dir, 0o700); err != nil {
		return Summary{}, fmt.Errorf("%w; name a new directory", err)
	}

	err = os.Mkdir(filepath.Join(dir, "secrets"), 0o700)
	for name, content := range t.files {
		err = errors.Join(err, os.WriteFile(filepath.Join(dir, name), content, 0o600))
	}
	return t.Summary, err
}

func (t *translation) run(ctx context.Context) error {
	// This request comes first, because other accounts would get shortened lists instead of a refusal.
	if _, err := get(ctx, t.client, "/configurations", &t.settings); err != nil {
		return err
	}
	t.UsersAreLocal = t.settings.text("auth_mode") == "db_auth"

	var users []user
	var robots []robot
	var replications []replicationRule
	_, allowlistErr := get(ctx, t.client, "/system/CVEAllowlist", &t.allowlist)
	err := errors.Join(allowlistErr,
		list(ctx, t.client, "/projects", &t.projects),
		list(ctx, t.client, "/users", &users),
		list(ctx, t.client, "/usergroups", &t.groups),
		list(ctx, t.client, "/robots", &robots),
		list(ctx, t.client, "/registries", &t.registries),
		list(ctx, t.client, "/replication/policies", &replications))
	if err != nil {
		return err
	}

	omit(&t.global, "the deletion of untagged artifacts by Harbor's garbage collection; if you use it, "+
		"add a policy for ** with keep_untagged: 1h")
	t.listLoginSettings()
	t.addUsers(users)
	for _, p := range t.projects {
		if err := t.addProject(ctx, p); err != nil {
			return err
		}
	}
	t.addRobots(&t.global, robots)

	for _, r := range replications {
		t.addReplication(r)
	}
	return nil
}

// addProject reads and translates a project, which becomes a namespace with a file of its own.
func (t *translation) addProject(ctx context.Context, p project) error {
	// The name becomes a part of patterns and of a path.
	if _, err := pattern.ParseNamespace(p.Name); err != nil || strings.Contains(p.Name, "/") {
		return fmt.Errorf("the project %q has an invalid name", p.Name)
	}

	var (
		members      []member
		robots       []robot
		hooks        []hook
		repositories []repository
		immutability []rule
		quotas       []struct{ Hard struct{ Storage int64 } }
	)

	path := fmt.Sprint("/projects/", p.ID)
	retention, retentionErr := readRetention(ctx, t.client, p)
	err := errors.Join(retentionErr,
		list(ctx, t.client, path+"/members", &members),
		list(ctx, t.client, path+"/webhook/policies", &hooks),
		list(ctx, t.client, path+"/immutabletagrules", &immutability),
		list(ctx, t.client, "/projects/"+p.Name+"/repositories?sort=name", &repositories),
		list(ctx, t.client, fmt.Sprint("/robots?q=Level%3Dproject,ProjectID%3D", p.ID), &robots),
		list(ctx, t.client, fmt.Sprint("/quotas?reference=project&reference_id=", p.ID), &quotas))
	if err != nil {
		return err
	}

	file := &apply.File{Namespace: p.Name}
	t.addSettings(file, p)
	t.addMembers(file, p, members)
	t.addRobots(file, robots)
	t.addAllowlist(file, p)
	addPolicies(file, repositories, immutability, retention)

	for _, h := range hooks {
		t.addWebhook(file, p, h)
	}
	for _, r := range t.registries {
		if r.ID == p.RegistryID {
			t.addUpstream(p, r)
		}
	}
	for _, quota := range quotas {
		if size := quota.Hard.Storage; size >= 0 {
			t.global.Policies = append(t.global.Policies, client.Policy{Pattern: p.pattern(), Quota: max(size, 1)})
		}
	}
	for _, r := range repositories {
		if r.Description != "" {
			file.Repositories = append(file.Repositories, apply.Repository{Name: r.Name, Readme: &r.Description})
		}
	}

	t.Projects++
	translated := &namespace{project: p, repositories: repositories, file: file, fileName: "project-" + p.Name + ".yaml"}
	t.namespaces = append(t.namespaces, translated)
	return nil
}

// settingReasons says why a project's settings have no equivalent.
var settingReasons = map[string]string{
	"prevent_vul":                 "Pier never blocks pulls of vulnerable images; use a release gate",
	"auto_scan":                   "`pier scan run` runs as a separate service",
	"auto_sbom_generation":        "`pier scan run` runs as a separate service",
	"enable_content_trust":        "Pier can't verify Notation signatures, so unsigned images can be pulled",
	"enable_content_trust_cosign": "Harbor names no key; unsigned images can be pulled until you add `signers`",
}

func (t *translation) addSettings(file *apply.File, p project) {
	for _, key := range slices.Sorted(maps.Keys(p.Metadata)) {
		switch value := p.Metadata[key]; {
		case slices.Contains([]string{"", "false", "-1"}, value):
		case slices.Contains([]string{"retention_id", "reuse_sys_cve_allowlist", "severity"}, key):
		case key == "public" && value == "true":
			grant(&t.global, "anonymous", p, "pull")
		default:
			omit(file, "the setting %q, because %s", key, cmp.Or(settingReasons[key], "Pier has no equivalent"))
		}
	}
}

// addAllowlist copies the list that applies to a project. An entry for all repositories would also reach the projects
// that have opted out of the system's list.
func (t *translation) addAllowlist(file *apply.File, p project) {
	source := t.allowlist
	if p.Metadata["reuse_sys_cve_allowlist"] == "false" {
		source = p.Allowlist
	}

	entry := client.AllowlistEntry{
		Reason:  "from Harbor",
		Expires: formatTime(source.ExpiresAt),
		Pattern: p.pattern(),
	}
	if source.ExpiresAt <= 0 {
		entry.Reason = "from Harbor, where it never expired"
		entry.Expires = time.Now().AddDate(1, 0, 0).Format(time.DateOnly)
	}

	for _, item := range source.Items {
		entry.ID = item.ID
		if _, err := entry.Check(time.Now()); err != nil {
			omit(file, "the allowlist entry %q: %v", item.ID, err)
			continue
		}
		file.Allowlist = append(file.Allowlist, entry)
	}
}

func formatTime(seconds int64) string { return time.Unix(seconds, 0).UTC().Format(time.RFC3339) }

// omit adds a comment to a file. Harbor's texts must be quoted, because a line break would end the comment.
func omit(file *apply.File, format string, args ...any) {
	if text := fmt.Sprintf(format, args...); !slices.Contains(file.Omitted, text) {
		file.Omitted = append(file.Omitted, text)
	}
}

func (t *translation) saveAll() error {
	err := t.save("global.yaml", t.global)
	if !reflect.ValueOf(t.held).IsZero() {
		err = errors.Join(err, t.save("global.yaml"+heldSuffix, t.held))
	}

	for _, p := range t.namespaces {
		err = errors.Join(err, t.save(p.fileName, *p.file))
	}
	return err
}

func (t *translation) save(name string, file apply.File) error {
	if strings.HasSuffix(name, heldSuffix) {
		t.Held = append(t.Held, name)
	}

	var text bytes.Buffer
	err := file.Write(&text)

	t.files[name] = text.Bytes()
	t.Omitted += len(file.Omitted)
	return err
}

package apply

import (
	"context"
	"strings"
	"time"

	"pier/api/client"
	"pier/images/webhook"
)

// readTimeout limits the calls that read the configuration.
const readTimeout = time.Minute

// cluster is what a cluster has now.
type cluster struct {
	File
	access client.Access
	hooks  map[string]client.Webhook
}

// Export returns the configuration of a cluster. It has all sections, and paths below secrets/ in place of secrets.
func Export(ctx context.Context, c *client.Client) (File, error) {
	now, err := read(ctx, c)
	if err != nil {
		return File{}, err
	}

	status, err := readStatus(ctx, c)
	now.Replication = status.Settings
	return now.File, err
}

// list makes a call unless an earlier one has failed, and converts the elements of its answer.
func list[In, Out any](
	ctx context.Context, c *client.Client, err *error, call client.Call[client.None, []In], convert func(In) Out,
) []Out {
	var all []In
	if *err == nil {
		all, *err = call.Do(ctx, c, client.None{})
	}
	out := []Out{}
	for _, element := range all {
		out = append(out, convert(element))
	}
	return out
}

func unchanged[T any](v T) T { return v }

func read(ctx context.Context, c *client.Client) (now cluster, err error) {
	ctx, cancel := context.WithTimeout(ctx, readTimeout)
	defer cancel()
	now.access, err = client.ListAccess.Do(ctx, c, client.None{})
	now.Robots, now.Grants, now.hooks = []robot{}, now.access.Grants, map[string]client.Webhook{}
	for _, p := range now.access.Principals {
		if p.Kind == kindRobot {
			groups := append([]string(nil), p.Groups...) // nil if there are none
			now.Robots = append(now.Robots, robot{Name: p.Name, Groups: groups, Disabled: p.Disabled})
		}
	}
	now.Trust = list(ctx, c, &err, client.ListTrustRules, unchanged)
	now.Policies = list(ctx, c, &err, client.ListPolicies, unchanged)
	now.Signers = list(ctx, c, &err, client.ListSigners, unchanged)
	now.Providers = list(ctx, c, &err, client.ListProviders, func(p client.Provider) provider {
		hasSecret := p.LDAP == nil || p.LDAP.BindDN != "" // no answer says whether an OpenID client has one
		return provider{Provider: p, SecretFile: secretPath(hasSecret, "provider", p.Name, "secret")}
	})
	now.Upstreams = list(ctx, c, &err, client.ListUpstreams, func(u client.Upstream) upstream {
		return upstream{u.Name, u.Settings, secretPath(u.Settings["user"] != "", "upstream", u.Name, "password")}
	})
	now.Webhooks = list(ctx, c, &err, client.ListWebhooks, func(w client.Webhook) hook {
		now.hooks[w.Name] = w
		return hook{
			Name: w.Name, Format: w.Format, Registry: w.Registry, CA: w.CA, Repositories: w.Repositories, Tags: w.Tags,
			Types: w.Types, Paused: w.Paused, URLFile: secretPath(true, "webhook", w.Name, "url"),
			SecretFile: secretPath(w.Format != webhook.FormatSlack, "webhook", w.Name, "secret"),
			HeaderFile: secretPath(len(w.Headers) > 0, "webhook", w.Name, "headers"),
		}
	})
	return now, err
}

// secretPath returns the conventional path of a secret if it is needed, such as secrets/webhook-ci.url.
func secretPath(needed bool, kind, name, suffix string) secret {
	if !needed {
		return ""
	}
	return secret("secrets/" + kind + "-" + strings.NewReplacer("/", "+", ":", "_").Replace(name) + "." + suffix)
}

package admin

import (
	"context"
	"strings"

	"pier/api/access/httpguard"
	"pier/api/client"
	"pier/images"
	"pier/internal/shell"
)

func (ps policies) listStricter(
	ctx context.Context, _ *httpguard.Session, _ client.None,
) ([]client.StricterPolicy, error) {
	found, err := ps.images.Tightenings(ctx)

	return convertAll(found, func(t images.Tightening) client.StricterPolicy {
		return client.StricterPolicy{
			Pattern:  t.Policy.Pattern,
			Rules:    t.Rules,
			Upstream: t.Upstream,
			Withheld: toStrings(t.Withheld),
			Blocked:  t.Blocked,
		}
	}), err
}

// checkStricterPolicies lists the policies and upstreams that become stricter when the upgrade is finalized.
func (d Doctor) checkStricterPolicies(ctx context.Context) []client.Finding {
	found, _ := d.images.Tightenings(ctx) // If the state can't be read, other checks report it.

	var findings []client.Finding
	for _, t := range found {
		if t.Upstream != "" {
			findings = append(findings, stricterUpstream(t))
			continue
		}

		check := client.PolicyCheck.With(t.Policy.Pattern)
		rules := strings.Join(t.Rules, ", ")

		if t.Blocked == "" {
			findings = append(findings, client.Warning(check,
				client.Textf("the policy of %s becomes stricter when the upgrade is finalized, and gains %s",
					t.Policy.Pattern, rules),
				"if you don't want that, give the broader policy an exception with --except after the finalization"))
			continue
		}

		findings = append(findings, client.Warning(check,
			client.Textf("the automatic finalization waits, because it may block pulls of %s; the policy of %s gains %s",
				t.Blocked, t.Policy.Pattern, rules),
			"add the missing signatures, or move the broader policy's rule to narrower patterns; "+
				"`pier cluster finalize --yes` finalizes the upgrade anyway"))
	}
	return findings
}

// maxNamedWithheld is how many of an upstream's repositories a finding names.
const maxNamedWithheld = 10

func stricterUpstream(t images.Tightening) client.Finding {
	named := toStrings(t.Withheld[:min(len(t.Withheld), maxNamedWithheld)])
	if len(named) < len(t.Withheld) {
		named = append(named, "…")
	}

	return client.Warning(client.AllowCheck.With(t.Upstream),
		client.Textf("the automatic finalization waits, because %s hasn't shown these cached repositories to everyone: %s",
			t.Upstream, strings.Join(named, ", ")),
		client.Textf("allow them with `pier upstream set %s --allow`, or delete them with `pier repo rm`; "+
			"`pier cluster finalize` lists them all, and can finalize the upgrade anyway", shell.Quote(string(t.Upstream))))
}

package promises

import (
	"fmt"
	"path"
	"slices"
	"strings"
	"testing"

	"pier/api/client"
	"pier/cmd/pier/apply"
	"pier/fsm"
	"pier/internal/oci"
	"pier/internal/textfile"
	"pier/test/kit/bubble"
	"pier/test/kit/cosign"
	"pier/test/kit/harness"
)

// These two configuration files each allow something that the other forbids, so switching between them both adds and
// removes access. The %q placeholder takes a public key.
const (
	firstFile = `
robots: [{name: ci, groups: [dev]}, {name: leaked}]
grants: [{subject: "group:dev", right: push, pattern: a/**}, {subject: leaked, right: push, pattern: "**"}]
trust: [{name: job, robot: leaked, issuer: "https://127.0.0.1:1", audience: r.lan, claims: [ref=main]}]
providers: [{name: sso, oidc: {issuer: "https://127.0.0.1:1", client_id: first}}]
signers: [{name: release, keys: [%[1]q]}, {name: first, keys: [%[1]q]}]
policies:
  - {pattern: "**", immutable: [v*], keep_last: 5}
  - {pattern: a/**, signers: [first], keep_last: 9}
  - {pattern: b/x, signers: [release]}
upstreams: [{name: quay.io, settings: {offline: true, allow: a/*}}]
`
	secondFile = `
robots: [{name: ci, groups: [ops]}]
grants: [{subject: "group:dev", right: push, pattern: b/**}, {subject: anonymous, right: pull, pattern: "**"}]
trust: [{name: job, robot: ci, issuer: "https://127.0.0.1:1", audience: r.lan, claims: [ref=next]}]
providers: [{name: sso, oidc: {issuer: "https://127.0.0.1:1", client_id: second}}]
signers: [{name: release, keys: [%[1]q]}]
policies:
  - {pattern: "**", signers: [release]}
  - {pattern: a/x, immutable: [stable], keep_last: 1}
upstreams: [{name: quay.io, settings: {offline: true, allow: b/*}}]
`
)

// planFile returns the changes that applying a file with pruning would make.
func (g *securedCluster) planFile(text string) ([]apply.Change, error) {
	file, err := apply.Parse(textfile.File{Text: text})
	g.Must(err)
	return apply.Plan(g.T.Context(), g.Nodes[0].Control(), file, apply.Options{Prune: true, Warn: func(string) {}})
}

// allowedActions returns one line for each action that the cluster's configuration permits, such as a grant or moving a
// tag. For signatures, it checks which of the given public keys are accepted.
func (g *securedCluster) allowedActions(keys []string) []string {
	file, err := apply.Export(g.T.Context(), g.Nodes[0].Control(), "")
	g.Must(err)

	var all []string
	note := func(isAllowed bool, what ...any) {
		if isAllowed {
			all = append(all, fmt.Sprintln(what...))
		}
	}

	for _, grant := range file.Grants {
		note(true, grant)
	}
	for _, rule := range file.Trust {
		note(true, rule)
	}
	for _, robot := range file.Robots {
		note(len(robot.Groups) > 0, robot)
	}
	for _, provider := range file.Providers {
		note(!strings.HasSuffix(provider.OIDC.Issuer, ".invalid"), "log in at", provider.OIDC.ClientID)
	}
	for _, upstream := range file.Upstreams {
		note(!strings.HasPrefix(upstream.Settings["allow"], "unfinished"), "mirror", upstream.Settings["allow"])
	}

	// Record which keys the signer "release" accepts. If that signer doesn't exist, no policy can require it, so every key
	// counts as accepted.
	release := slices.IndexFunc(file.Signers, func(s client.Signer) bool { return s.Name == "release" })
	for i, key := range keys {
		note(release < 0 || slices.Contains(file.Signers[release].Keys, key), "sign with key", i)
	}

	for _, repo := range []oci.Repo{"a/x", "a/y", "b/x", "c"} {
		_, rules, err := g.Nodes[0].State().PoliciesOf(repo)
		g.Must(err)

		note(!rules.IsImmutable("v1"), repo, "move v1")
		note(!rules.IsImmutable("stable"), repo, "move stable")
		note(!slices.Contains(rules.Signers, "release"), repo, "pull without release")
		note(!slices.Contains(rules.Signers, "first"), repo, "pull without first")
		for age := range 10 {
			note(rules.KeepLast > 0 && age >= rules.KeepLast, repo, "delete image", age)
		}
	}
	return all
}

func TestApplyRemovesOldAccessBeforeGrantingNewAccess(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		g := enableAccessControl(t, harness.Start(t, 1), nil)
		keys := []string{cosign.NewKey().Public(), cosign.NewKey().Public()}
		first := fmt.Sprintf(firstFile, keys[0])
		second := fmt.Sprintf(secondFile, keys[1])

		for _, file := range []string{first, second, first} {
			changes, err := g.planFile(file)
			g.Must(err)

			before := g.allowedActions(keys)
			var states [][]string
			for _, change := range changes {
				g.Must(change.Run(t.Context()))
				states = append(states, g.allowedActions(keys))
			}

			after := g.allowedActions(keys)
			for i, state := range states {
				gained := slices.IndexFunc(state, func(s string) bool { return !slices.Contains(before, s) })
				stale := slices.IndexFunc(state, func(s string) bool { return !slices.Contains(after, s) })
				if gained >= 0 && stale >= 0 {
					t.Errorf("after %q, the cluster already allows %q while it still allows %q; want removals before additions",
						changes[i], state[gained], state[stale])
				}
			}

			if rest, err := g.planFile(file); err != nil || len(rest) > 0 {
				t.Fatalf("a second run plans %v, %v, want no changes", rest, err)
			}
		}
	})
}

func TestApplyChangesAllPoliciesInOneLogEntry(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		g := enableAccessControl(t, harness.Start(t, 1), nil)
		x := g.Nodes[0]

		applyFile := func(text string) (lines []string) {
			changes, err := g.planFile(text)
			g.Must(err)

			for _, change := range changes {
				g.Must(change.Run(t.Context()))
				lines = append(lines, change.String())
			}
			return lines
		}

		for _, tag := range []string{"v1", "v2", "v3"} {
			g.Must(x.As(g.root.basic()).Push(harness.NewImage("team/builds", tag, 10)))
		}
		applyFile("policies: [{pattern: '**', immutable: [v*]}, {pattern: old, quota: 1GiB}]")

		// Neither the first change nor the last one deletes a tag by itself.
		got := applyFile("policies: [{pattern: '**', immutable: [v1]}, {pattern: team/builds, keep_last: 1, undo: 48h}]")
		want := []string{
			`~ policy **: immutable ["v*"] → ["v1"]`,
			"- policy old",
			"+ policy team/builds: undo 2d, keep_last 1, deletes 1 of 3 tags",
		}
		if !slices.Equal(got, want) {
			t.Errorf("the changes = %q, want %q", got, want)
		}

		policies, err := x.State().Policies()
		g.Must(err)
		if len(policies) != 2 || policies[0].Generation != policies[1].Generation {
			t.Errorf("the policies = %+v, want two that one log entry has changed", policies)
		}

		page, err := client.ReadAudit.Do(t.Context(), x.Control(), client.AuditRequest{})
		g.Must(err)

		var recorded []string
		for _, line := range page.Lines {
			recorded = append(recorded, fmt.Sprint(path.Base(line.Action), " ", line.Target, " in ", line.Namespace))
		}
		for _, line := range []string{"set team/builds (undo 2d, keep-last 1) in team", "remove old (quota 1.0 GiB) in "} {
			if !slices.Contains(recorded, line) {
				t.Errorf("the audit log has %q, want the line %q", recorded, line)
			}
		}
	})
}

func TestApplyRejectsInvalidChangesWhilePlanning(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		g := enableAccessControl(t, harness.Start(t, 1), nil)
		key := cosign.NewKey().Public()

		// The sync from this upstream never completes.
		unreachable := client.UpstreamRequest{Name: "http://127.0.0.1:1", Settings: client.UpstreamSettings{"ahead": "app"}}
		g.Must(client.AddUpstream.Run(t.Context(), g.Nodes[0].Control(), unreachable))

		var signers []string
		for i := range 101 {
			signers = append(signers, fmt.Sprintf("{name: s%d, keys: [%q]}", i, key))
		}
		badTags := "signers: [" + signers[0] + "]\npolicies: [{pattern: a, signers: [s0], signed_tags: ['[']}]"

		for want, file := range map[string]string{
			"was not removed": "upstreams: []",
			"at most 100":     "signers: [" + strings.Join(signers, ", ") + "]",
			"tag pattern":     badTags,
		} {
			if _, err := g.planFile(file); err == nil || !strings.Contains(err.Error(), want) {
				t.Errorf("planning an invalid file: got %v, want an error with %q", err, want)
			}
		}
	})
}

func TestApplyAsksBeforeItRevokesTokens(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		g := enableAccessControl(t, harness.Start(t, 1), nil)
		applyMap := func(mapping string) (asks bool, oldestLogin uint64) {
			const file = `providers: [{name: sso, require_groups: [A], oidc: {issuer: "https://x", client_id: c, map: %s}}]`
			changes, err := g.planFile(fmt.Sprintf(file, mapping))
			g.Must(err)
			for _, change := range changes {
				g.Must(change.Run(t.Context()))
			}

			document, _, err := g.Nodes[0].State().Document(fsm.KindProvider, "sso")
			g.Must(err)
			return slices.ContainsFunc(changes, apply.Change.IsDestructive), document.OldestLogin()
		}

		_, first := applyMap("{A: a}")
		g.Must(client.AddUser.Run(t.Context(), g.Nodes[0].Control(), client.UserRequest{Name: "sue", Provider: "sso"}))

		if asks, oldest := applyMap("{A: a, B: b}"); asks || oldest != first {
			t.Errorf("adding a mapping: asks = %t, revokes = %t; want neither", asks, oldest != first)
		}
		if asks, oldest := applyMap("{B: b}"); !asks || oldest == first {
			t.Errorf("removing a mapping: asks = %t, revokes = %t; want both", asks, oldest != first)
		}
	})
}

package promises

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"pier/api/client"
	"pier/cmd/pier/apply"
	"pier/internal/pattern"
	"pier/test/kit/bubble"
	"pier/test/kit/cosign"
)

const teamFile = `
namespace: team
robots: [{name: team-ci}]
grants:
  - {subject: team-ci, right: push, pattern: team/**}
  - {subject: anonymous, right: pull, pattern: team/app}
trust: [{name: team-jobs, robot: team-ci, issuer: "https://ci.lan", audience: pier, any_job: true}]
signers: [{name: release, keys: [%q]}]
policies: [{pattern: team/**, signers: [release], retention: [{tags: [pr-*], keep_last: 2}]}]
`

// applyFile applies a file with pruning, and checks that a second run would change nothing.
func (g *securedCluster) applyFile(text string) {
	g.T.Helper()

	changes, err := g.planFile(text)
	g.Must(err)
	for _, change := range changes {
		g.Must(change.Run(g.T.Context()))
	}

	if again, err := g.planFile(text); err != nil || len(again) > 0 {
		g.T.Fatalf("the second run of\n%s\nplans %v, %v, want no changes", text, again, err)
	}
}

// exportFile returns the exported configuration of a namespace, or of the registry if the namespace is empty.
func (g *securedCluster) exportFile(namespace pattern.Namespace) string {
	g.T.Helper()

	file, err := apply.Export(g.T.Context(), g.Nodes[0].Control(), namespace)
	g.Must(err)

	var text strings.Builder
	g.Must(file.Write(&text))
	return text.String()
}

func TestApplyKeepsEntriesInTheirNamespace(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		g, owner := startWithOwner(t)
		g.applyFile("limits: {hosts: [old.lan]}\npolicies: [{pattern: team/**, immutable: [v*]}]")
		g.applyFile("limits: {public: true, hosts: [CI.lan]}")
		registry := g.exportFile("")

		g.applyFile(fmt.Sprintf(teamFile, cosign.NewKey().Public()))
		team := g.exportFile("team")
		if got := g.exportFile(""); strings.Contains(got, "team-ci") || !strings.Contains(got, "--namespace team") {
			t.Errorf("export of the whole registry =\n%s\nwant a reference to --namespace team, but not the team's robot", got)
		}

		g.applyFile(registry)
		if got := g.exportFile("team"); got != team {
			t.Errorf("after pruning the registry, the namespace's export =\n%s\nwant it unchanged", got)
		}

		g.applyFile("{namespace: team, robots: [], grants: [], trust: [], signers: [], policies: []}")
		if got := g.exportFile(""); got != registry {
			t.Errorf("after pruning the namespace, the registry's export =\n%s\nwant it unchanged", got)
		}

		// Although an administrator restores the entries, they belong to the namespace, and its limits apply to them.
		g.applyFile(team)
		wantCall(g, 403, g.root, client.AddGrant, grant("team-ci", "pull:other/**"))
		access := wantCall(g, 200, owner, client.ListAccess, client.None{})
		if !slices.Contains(access.Delegated, grant("anonymous", "pull:team/app")) {
			t.Errorf("delegated grants = %v, want the public grant among them", access.Delegated)
		}
	})
}

func TestApplyLeavesNestedNamespacesAlone(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		g, _ := startWithOwner(t)
		nested := g.user("nina", "owner:team/web/**")
		wantCall(g, 200, nested, client.AddRobot, robotWith("team-web-ci", "push:team/web/**"))
		wantCall(g, 200, nested, client.AddGrant, grant("group:qa", "pull:team/web/**"))

		for namespace, want := range map[string]int{"team": 0, "team/web": 3} {
			changes, err := g.planFile("robots: []\ngrants: []\nnamespace: " + namespace)
			if err != nil || len(changes) != want {
				t.Errorf("pruning %s: got %v, %v, want %d changes", namespace, changes, err, want)
			}
		}
	})
}

func TestApplyRefusesToCrossNamespaces(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		g, owner := startWithOwner(t)
		g.robot("team-global", "push:**")
		wantCall(g, 200, owner, client.AddRobot, robotWith("team-ci", "push:team/**"))

		const team = "namespace: team\n"
		const rule = `trust: [{name: team-x, issuer: "https://ci.lan", audience: pier, any_job: true, robot: %s}]`
		signer := fmt.Sprintf("signers: [{name: other/release, keys: [%q]}]", cosign.NewKey().Public())

		for _, c := range []struct{ file, want string }{
			{"robots: [{name: team-ci}]", "belongs to another namespace"},
			{"grants: [{subject: team-ci, right: pull, pattern: other/**}]", "outside its namespace"},
			{"limits: {hosts: ['https://ci.lan/x']}", "want HOST"},
			{signer, "file of the namespace other"},
			{team + signer, "file of the namespace other"},
			{team + "groups: []\nlimits: {}\nproviders: []\nupstreams: []", "groups or limits or providers or upstreams"},
			{team + "robots: [{name: team-global}]", "or to the administrators"},
			{team + "robots: [{name: ci}]", `begin with "team-"`},
			{team + "robots: [{name: team-ci, groups: [ops]}]", "can't be in groups"},
			{team + "grants: [{subject: olga, right: pull, pattern: team}]", "reaches outside"},
			{team + "grants: [{subject: anonymous, right: pull, pattern: team/**}]", "may not make images public"},
			{team + "policies: [{pattern: '**', keep_last: 1}]", "reaches outside"},
			{team + "policies: [{pattern: team/**, undo: 1h}]", "can't loosen"},
			{team + fmt.Sprintf(rule, "team-ci"), "not allowed in namespaces"},
			{team + fmt.Sprintf(rule, "team-global"), "no robot"},
		} {
			if _, err := g.planFile(c.file); err == nil || !strings.Contains(err.Error(), c.want) {
				t.Errorf("planning %s: got %v, want an error with %q", c.file, err, c.want)
			}
		}
	})
}

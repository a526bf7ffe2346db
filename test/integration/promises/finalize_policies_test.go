package promises

import (
	"fmt"
	"strings"
	"testing"

	"pier/api/client"
	"pier/fsm"
	"pier/test/kit/bubble"
	"pier/test/kit/cosign"
	"pier/test/kit/harness"
)

// stricterPolicies returns the doctor's findings about the policies that the finalization makes stricter.
func stricterPolicies(g *securedCluster) string {
	findings, err := client.Diagnose.Do(g.T.Context(), g.Nodes[0].Control(), client.None{})
	g.Must(err)

	var messages []string
	for _, finding := range findings {
		if finding.Check.Kind() == client.PolicyCheck {
			messages = append(messages, finding.Message)
		}
	}
	return fmt.Sprint(messages)
}

func TestFinalizationWaitsWhileStricterPoliciesWouldBlockAPull(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := startPreviousVersion(t, 1)
		x := c.Nodes[0]
		g := enableAccessControl(t, c, nil)
		root := x.As(g.root.basic())

		keys := map[string]cosign.Key{"release": cosign.NewKey(), "qa": cosign.NewKey()}
		for name, key := range keys {
			c.Must(client.AddSigner.Run(t.Context(), x.Control(), client.Signer{Name: name, Keys: []string{key.Public()}}))
		}
		sign := func(img harness.Image, signer string) {
			signature := keys[signer].SignWithReferrer(img.Digest)
			reference := signature.Digest().String()
			c.Must(root.Push(harness.Image{Repo: img.Repo, Tag: reference, Manifest: signature.Body(), Blobs: signature.Blobs}))
		}

		// The replaced image is deployed by digest.
		replaced, current := harness.NewImage("prod/app", "v1", 10), harness.NewImage("prod/app", "v1", 10)
		for _, img := range []harness.Image{replaced, current} {
			c.Must(root.Push(img))
			sign(img, "qa")
		}

		for _, policy := range []client.Policy{
			{Pattern: "**", Immutable: []string{"v*"}, Signers: []string{"release"}, KeepTags: []string{"r*"}},
			{Pattern: "prod/**", Immutable: []string{"stable"}, Signers: []string{"qa"}, KeepLast: 9},
			{Pattern: "prod/app", Quota: 1 << 30},
			{Pattern: "same/**", Immutable: []string{"*"}},
		} {
			c.Must(client.SetPolicy.Run(t.Context(), x.Control(), policy))
		}
		restartWithLevel(c, fsm.Level, x)

		_, err := g.planFile("policies: [{pattern: '**', keep_last: 1}]")
		if !strings.Contains(fmt.Sprint(err), "only once the upgrade is finalized") {
			t.Errorf("planning a file that changes several policies = %v, want a refusal until the finalization", err)
		}

		skipClusterHours(c, 7*24+1)

		wantWaitingFor := func(image string) {
			t.Helper()
			wantLevel(c, "while "+image+" lacks a signature", previousLevel)

			want := "may block pulls of " + image + "; the policy of prod/** gains immutable v* from **, " +
				"signers release from **, keep-tags r* from **"
			if got := stricterPolicies(g); !strings.Contains(got, want) || strings.Count(got, "gains") != 1 {
				t.Errorf("the doctor says %s, want only that the finalization %s", got, want)
			}
		}
		wantWaitingFor("prod/app:v1")

		sign(current, "release")
		skipClusterHours(c, 1)
		wantWaitingFor("prod/app@" + replaced.Digest.String())

		sign(replaced, "release")
		if got := stricterPolicies(g); !strings.Contains(got, "prod/** becomes stricter") {
			t.Errorf("once all images are signed, the doctor says %s, want it to list the policy of prod/**", got)
		}

		skipClusterHours(c, 1)
		wantLevel(c, "once all images are signed", fsm.Level)

		if got := stricterPolicies(g); got != "[]" {
			t.Errorf("after the finalization, the doctor says %s, want nothing about policies", got)
		}
		if err := root.Push(harness.NewImage("prod/app", "v1", 10)); !strings.Contains(fmt.Sprint(err), "immutable") {
			t.Errorf("overwriting v1 after the finalization = %v, want it to be immutable", err)
		}
	})
}

func TestFinalizationWaitsForAGateOnAnEmptyCache(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := startPreviousVersion(t, 1)
		x := c.Nodes[0]
		g := enableAccessControl(t, c, nil)

		hub := client.UpstreamRequest{Name: "http://127.0.0.1:1", Settings: client.UpstreamSettings{"as": "hub"}}
		c.Must(client.AddUpstream.Run(t.Context(), x.Control(), hub))

		for repositories, tags := range map[string]string{"**": "v*", "hub/**": "stable", "team/**": "stable"} {
			gate := client.Policy{Pattern: repositories, ScannedTags: []string{tags}, FailOn: "high"}
			c.Must(client.SetPolicy.Run(t.Context(), x.Control(), gate))
		}
		restartWithLevel(c, fsm.Level, x)

		got := stricterPolicies(g)
		if !strings.Contains(got, "may block pulls of hub/**;") || !strings.Contains(got, "team/** becomes stricter") {
			t.Errorf("the doctor says %s, want the finalization to wait for hub/**, and not for team/**", got)
		}
	})
}

package api

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"pier/api/client"
	"pier/cmd/pier/apply"
	"pier/internal/textfile"
	"pier/test/kit/bubble"
	"pier/test/kit/harness"
)

// dismissedCandidate pushes a vulnerable image, whose finding the author dismisses.
func (g gatedSite) dismissedCandidate(author account) harness.Image {
	img := g.pushAndScan(g.scanner, "", flaw)
	g.Must(author.Push(harness.NewAttachment(img, vexType, []byte(dismissal))))
	return img
}

// applyAs applies a file, and returns the number of planned changes.
func (s *site) applyAs(api *client.Client, text string) (int, error) {
	file, err := apply.Parse(textfile.File{Text: text})
	s.Must(err)

	options := apply.Options{Remote: api != s.operator, Warn: func(string) {}}
	changes, err := apply.Plan(s.T.Context(), api, file, options)
	for _, change := range changes {
		if err := change.Run(s.T.Context()); err != nil {
			return len(changes), err
		}
	}
	return len(changes), err
}

func wantCallRefused[In, Out any](t *testing.T, text string, api *client.Client, call client.Call[In, Out], in In) {
	t.Helper()
	if err := call.Run(t.Context(), api, in); !strings.Contains(fmt.Sprint(err), text) {
		t.Errorf("%s %+v returned %v, want %q", call.Path, in, err, text)
	}
}

func TestScanGateDistrustsNewAccountWithATrustedName(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		const name = "prod-triage"
		g := startGatedSite(t)
		policy := client.Policy{Pattern: "prod/**", ScannedTags: []string{"v*"}, FailOn: "high", Trust: []string{name}}
		wantCallRefused(t, "no such account", g.operator, client.SetPolicy, policy)

		img := g.dismissedCandidate(g.addAccount(g.operator, name, "", "push:**"))
		g.setGate(policy)
		g.wantRelease(img, "")

		counts := client.ScanCountsRequest{Repository: "prod/app", Digest: img.Digest.String(), Trust: "nobody"}
		wantCallRefused(t, "no such account", g.scanner.api, client.CountScanFindings, counts)

		g.Must(client.ChangePrincipal.Run(t.Context(), g.operator, client.PrincipalChange{Name: name, Disabled: new(true)}))
		g.wantRelease(img, flawID)

		time.Sleep(time.Second)
		g.Must(client.RemovePrincipal.Run(t.Context(), g.operator, client.RemovalRequest{Name: name}))
		g.wantRelease(img, flawID)
		g.setGate(policy) // A policy may keep naming an account that has been removed.

		byTeam := g.dismissedCandidate(g.addAccount(g.operator, name, "prod", "push:prod/**"))
		g.wantRelease(byTeam, flawID)

		// A team's policy may trust the team's robot, but an administrator's policy may not. Findings dismissed by the
		// removed account that was also called prod-triage must still block a release.
		g.Must(client.RemovePolicy.Run(t.Context(), g.operator, client.PolicyKey{Pattern: "prod/**"}))
		wantCallRefused(t, "robot of a team", g.operator, client.SetPolicy, policy)
		g.Must(client.SetPolicy.Run(t.Context(), g.lead.api, policy))
		g.wantRelease(byTeam, "")
		g.wantRelease(img, flawID)
	})
}

func TestApplyCreatesARobotBeforeTrustingIt(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		s := startSite(t)
		const policy = "policies: [{pattern: prod/**, scanned_tags: [v*], fail_on: high, trust: [triage]}]\n"
		if planned, err := s.applyAs(s.operator, policy); planned != 0 || err == nil {
			t.Errorf("trusting an unknown name planned %d changes and returned %v, want a refused plan", planned, err)
		}

		_, err := s.applyAs(s.operator, policy+"robots: [{name: triage, groups: [security]}]")
		s.Must(err)
	})
}

package api

import (
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"pier/api/client"
	"pier/fsm"
	"pier/test/kit/apitest"
	"pier/test/kit/bubble"
	"pier/test/kit/harness"
)

func TestGatesAddUpAndKeepTheirScanAges(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		g := startGatedSite(t)
		g.setGate(client.Policy{MaxScanAge: "2d"})

		lenient := client.Policy{
			Pattern: "prod/app", ScannedTags: []string{"v*", "rc"}, FailOn: "critical", Fixable: true, MaxScanAge: "30d",
		}
		g.Must(client.SetPolicy.Run(t.Context(), g.operator, lenient))

		flawed := g.pushAndScan(g.scanner, "", flaw)
		g.wantRelease(flawed, flawID)
		g.Must(g.lead.Push(withRepoAndTag(flawed, flawed.Repo, "rc")))

		old := harness.NewImage("prod/app", "candidate", 10)
		g.Must(g.lead.Push(old))

		document := fmt.Appendf(nil, `{"descriptor":{"name":"grype","timestamp":%q},"matches":[]}`,
			time.Now().Add(-3*day).UTC().Format(time.RFC3339))
		g.Must(g.scanner.Push(harness.NewAttachment(old, grypeType, document)))

		g.wantRelease(old, "policy prod/**")
		g.Must(g.lead.Push(withRepoAndTag(old, old.Repo, "rc")))

		g.setGate(client.Policy{Except: []string{"prod/app"}})
		g.wantRelease(old, "")
	})
}

func TestOnlyThoseWhoManageAPolicyMakeExceptions(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := withPaymentsTeam(t)

		const all = "payments/**"
		immutable := []string{"v*"}
		exceptAPI := []string{"payments/api"}
		exceptTwo := []string{"merger/**", "payments/tmp/**"}

		for _, step := range []struct {
			user   string
			policy client.Policy
			status int
			text   string
		}{
			{"root", client.Policy{Pattern: "**", Except: exceptAPI}, 400, "has no rule to which an exception could apply"},
			{"root", client.Policy{Pattern: "**", Immutable: immutable, Except: exceptTwo}, 200, ""},
			{"root", client.Policy{Pattern: "**", Except: []string{"v*"}}, 400, "to leave out tags"},
			{"olga", client.Policy{Pattern: "**", Except: exceptAPI}, 403, "outside"},
			{"olga", client.Policy{Pattern: all, Unset: []string{"except"}}, 403, "belongs to the administrators"},
			{"olga", client.Policy{Pattern: all, Immutable: immutable, Except: exceptAPI}, 200, ""},
		} {
			expectCall(f, step.user, "/policy/set", step.policy, step.status, step.text)
		}

		// A rename into the administrators' exception would lift their rule.
		rename := client.RepositoryRequest{Repository: "payments/api", To: "payments/tmp/api"}
		expectCall(f, "olga", client.RenameRepository.Path+"?repository=payments/api", rename, 403, "would loosen")

		for path, want := range map[string]string{
			"/policies": "** (immutable v*, except payments/tmp/**); payments/** (immutable v*, except payments/api); ",

			"/policy/explain?repository=payments/api":   "payments/** (except payments/api); ** (immutable v*); ",
			"/policy/explain?repository=payments/tmp/a": "payments/** (immutable v*); ** (except payments/tmp/**); ",
		} {
			var got string
			for _, policy := range apitest.Decode[[]client.Policy](f, f.Do("GET", client.Prefix+path, nil, f.As("olga"))) {
				got += policy.Describe() + "; "
			}
			if got != want {
				t.Errorf("%s shows the owner %q, want %q", path, got, want)
			}
		}
	})
}

func TestChangeThatWouldWeakenAnotherPolicyIsRefused(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := withPaymentsTeam(t)
		f.AddSigner("release")

		releases := []string{"v*"}
		gate := func(repositories, tags, age string) client.Policy {
			return client.Policy{Pattern: repositories, ScannedTags: []string{tags}, FailOn: "high", MaxScanAge: age}
		}

		for _, step := range []struct {
			policy  client.Policy
			refusal string
		}{
			{gate("web/**", "v*", "30d"), ""},
			{client.Policy{Pattern: "web/shop", MaxScanAge: "1d"}, ""},
			{gate("web/shop", "prod", ""), "limits the gate of web/** to 1d"},
			{gate("web/shop", "*", ""), ""},
			{gate("web/blog", "prod", "1d"), ""},

			{client.Policy{Pattern: "s/**", Signers: []string{"release"}}, ""},
			{client.Policy{Pattern: "s/a/b/**", SignedTags: releases}, ""},
			{client.Policy{Pattern: "s/**", Except: []string{"s/a/**"}}, "without a signer in s/a/b/**"},
			{client.Policy{Pattern: "s/**", Except: []string{"s/a/b/c"}}, "without a signer in s/a/b/c"},
			{client.Policy{Pattern: "s/a/b/**", Except: []string{"s/a/b/c"}}, ""},
			{client.Policy{Pattern: "s/**", Except: []string{"s/a/b/c", "s/d"}}, ""},
		} {
			status := http.StatusConflict
			if step.refusal == "" {
				status = http.StatusOK
			}
			expectCall(f, "root", client.SetPolicy.Path, step.policy, status, step.refusal)
		}
	})
}

func TestRetentionRuleSaysThatItCanNeverDelete(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := withPaymentsTeam(t)
		scoped := func(tags string) []client.RetentionRule {
			return []client.RetentionRule{{Tags: []string{tags}, KeepLast: 1}}
		}

		for _, step := range []struct {
			policy client.Policy
			want   string
		}{
			{client.Policy{Pattern: "a/**", Immutable: []string{"v*"}, KeepLast: 1}, ""},
			{client.Policy{Pattern: "a/b", Retention: scoped("v1.*")}, "a/b [v1.*] true"},
			{client.Policy{Pattern: "a/b", Quota: 1 << 30}, ""},
			{client.Policy{Pattern: "a/c", Retention: scoped("r*")}, ""},
			{client.Policy{Pattern: "a/**", KeepTags: []string{"r*"}}, "a/c [r*] false"},
			{client.Policy{Pattern: "**", Immutable: []string{"*"}}, "a/** [*] true"},
			{client.Policy{Pattern: "b", KeepTags: []string{"*"}}, ""},
			{client.Policy{Pattern: "c", KeepUsed: "1d"}, "c [*] true"},
		} {
			for _, path := range []string{client.TestPolicy.Path, client.SetPolicy.Path} {
				effect := apitest.Decode[client.PolicyEffect](f, f.Want(f.Admin(path, step.policy), 200, ""))

				var got []string
				for _, rule := range effect.Idle {
					got = append(got, fmt.Sprint(rule.Pattern, " ", rule.Tags, " ", rule.Immutable))
				}
				if strings.Join(got, ", ") != step.want {
					t.Errorf("%s for %s names the idle rules %q, want %q", path, step.policy.Describe(), got, step.want)
				}
			}
		}
	})
}

func TestInvalidEditChangesNoPolicy(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := withPaymentsTeam(t)
		valid := client.PolicyEdit{Pattern: "payments/a", KeepLast: 1}

		for _, step := range []struct {
			other  client.PolicyEdit
			status int
			text   string
		}{
			{client.PolicyEdit{Pattern: "payments/b", Undo: "soon"}, 400, "policy payments/b: undo"},
			{client.PolicyEdit{Pattern: "payments/b", Undo: "1h"}, 403, "policy payments/b: an owner can't loosen"},
			{client.PolicyEdit{Pattern: "payments/b", Remove: true}, 404, "policy payments/b"},
			{client.PolicyEdit{Pattern: "payments/b", SignedTags: []string{"v*"}}, 400, "needs a signers rule"},
			{client.PolicyEdit{Pattern: "merger/b", KeepLast: 1}, 403, "outside"},
			{client.PolicyEdit{Pattern: "payments/b", Namespace: "merger", KeepLast: 1}, 400, "different namespaces"},
			{valid, 400, "twice"},
		} {
			request := client.PolicyEdits{Edits: []client.PolicyEdit{valid, step.other}}
			expectCall(f, "olga", client.EditPolicies.Path, request, step.status, step.text)
		}

		tooMany := client.PolicyEdits{Edits: make([]client.PolicyEdit, fsm.MaxPolicyEdits+1)}
		expectCall(f, "root", client.EditPolicies.Path, tooMany, 400, "the limit is 1 to 5000")

		if policies, err := f.Nodes[0].State.Policies(); err != nil || len(policies) > 0 {
			t.Errorf("the policies = %+v, %v; want none", policies, err)
		}
	})
}

package api

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	"pier/api/client"
	"pier/fsm"
	"pier/internal/pattern"
	"pier/test/kit/apitest"
	"pier/test/kit/bubble"
)

// expectCall posts a request as a user, and checks the status and a part of the response.
func expectCall(f *apitest.Fixture, user, path string, request any, status int, text string) {
	f.Helper()
	body, err := json.Marshal(request)
	f.Must(body, err)

	got := f.Do("POST", client.Prefix+path, body, f.As(user), "Content-Type: application/json")
	if got.StatusCode != status || !strings.Contains(string(got.Content), text) {
		f.Errorf("%s %s as %s: got %d %s, want %d with %q", path, body, user, got.StatusCode, got.Content, status, text)
	}
}

func TestOwnersOnlyTightenPolicies(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := withPaymentsTeam(t)
		f.User("nina", "owner:payments/web/**")
		f.Propose(fsm.PutPolicy{Policy: fsm.Policy{Pattern: "**", Quota: 1 << 30, Undo: 48}})
		f.Propose(fsm.PutPolicy{Policy: fsm.Policy{Pattern: "payments/**", Immutable: pattern.NewTagList("1")}})
		f.Propose(fsm.PutPolicy{Policy: fsm.Policy{Pattern: "merger/**", KeepLast: 1}})

		const all, api = "payments/**", "payments/api"
		for _, step := range []struct {
			user, verb string
			policy     client.Policy
			status     int
			text       string
		}{
			{"olga", "set", client.Policy{Pattern: "**", KeepLast: 1}, 403, "outside"},
			{"olga", "test", client.Policy{Pattern: "merger/**"}, 403, "outside"},
			{"olga", "remove", client.Policy{Pattern: "merger/**", Namespace: "merger"}, 403, "owner permission"},
			{"olga", "remove", client.Policy{Pattern: all}, 403, "belongs to the administrators"},
			{"olga", "set", client.Policy{Pattern: all, Unset: []string{"immutable"}}, 403, "belongs to the administrators"},
			{"olga", "set", client.Policy{Pattern: api, Undo: "1d"}, 403, "at least 2d"},
			{"olga", "set", client.Policy{Pattern: api, Quota: 2 << 30}, 403, "at most 1.0 GiB"},
			{"olga", "set", client.Policy{Pattern: api, Immutable: []string{"x"}, KeepTags: []string{"x"}}, 200, ""},
			{"olga", "test", client.Policy{Pattern: api}, 200, `"reason":"immutable"`},
			{"olga", "set", client.Policy{Pattern: all, Undo: "3d"}, 200, `"usage_hidden":true`},
			{"nina", "set", client.Policy{Pattern: "payments/web/**", Undo: "2d"}, 403, "at least 3d"},
			{"root", "remove", client.Policy{Pattern: api}, 404, "--namespace payments"},
			{"root", "remove", client.Policy{Pattern: api, Namespace: "payments"}, 200, ""},
		} {
			expectCall(f, step.user, "/policy/"+step.verb, step.policy, step.status, step.text)
		}

		for _, path := range []string{"/policies", "/policy/explain?repository=" + api} {
			policies := apitest.Decode[[]client.Policy](f, f.Do("GET", client.Prefix+path, nil, f.As("olga")))
			if len(policies) != 3 {
				t.Errorf("%s lists %+v, want 3 policies", path, policies)
			}

			for _, policy := range policies {
				if showsUsage := policy.Used > 0; showsUsage != (policy.Pattern == all) {
					t.Errorf("%s shows a usage of %d for %s, want a usage for payments/** and for no other pattern",
						path, policy.Used, policy.Pattern)
				}
			}
		}
	})
}

func TestRenamingOutOfAPolicyNeedsAGrantFromAnAdministrator(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := withPaymentsTeam(t)
		f.User("chief", "admin:payments/**")
		f.Propose(fsm.PutDelegatedGrant{Grant: fsm.Grant{Subject: "bob", Right: "admin", Pattern: "payments/**"}})

		rename := func(user, from, to string, status int, text string) {
			t.Helper()
			path := client.RenameRepository.Path + "?repository=" + from
			expectCall(f, user, path, client.RepositoryRequest{Repository: from, To: to}, status, text)
		}

		for rule, policy := range map[string]fsm.Policy{
			"immutable": {Immutable: pattern.NewTagList("v*")},
			"keep-tags": {KeepTags: pattern.NewTagList("r*")},
			"quota":     {Quota: 1 << 30},
			"signers":   {Signers: []string{"release"}},
			"undo":      {Undo: 1000},
		} {
			folder := "payments/" + rule
			policy.Pattern = folder + "/**"
			f.Propose(fsm.PutPolicy{Policy: policy})

			// The owner can't escape the administrator's policy through a rename by setting an identical policy on the new name.
			policy.Pattern = "payments/api"
			f.Propose(fsm.EditPolicy{Put: fsm.PutPolicy{Policy: policy}, Namespace: "payments"})

			rename("olga", "payments/api", folder+"/a", 200, "")
			rename("olga", folder+"/a", folder+"/b", 200, "")
			rename("olga", folder+"/b", "payments/api", 403, "would loosen the "+rule)
			rename("bob", folder+"/b", "payments/api", 403, "would loosen the "+rule)
			rename("chief", folder+"/b", "payments/api", 200, "")
		}
	})
}

func TestDoctorReportsStoredTagPatternThatMatchesNothing(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := withPaymentsTeam(t)
		f.Propose(fsm.PutPolicy{Policy: fsm.Policy{Pattern: "a", Immutable: pattern.NewTagList("^v.*$")}})

		f.Want(f.Admin(client.SetPolicy.Path, client.Policy{Pattern: "a", KeepLast: 1}), 200, "")
		if findings := fmt.Sprint(f.Doctor()); !strings.Contains(findings, "^v.*$") {
			t.Errorf("the doctor's findings = %s, want one about the tag pattern ^v.*$", findings)
		}
	})
}

package api

import (
	"net/url"
	"slices"
	"strings"
	"testing"

	"pier/api/apierr"
	"pier/api/client"
	"pier/fsm"
	"pier/test/kit/apitest"
	"pier/test/kit/bubble"
)

// withPaymentsTeam starts a registry in which olga owns payments/**, and bob is in a group that must stay hidden from
// her.
func withPaymentsTeam(t *testing.T) *apitest.Fixture {
	f := apitest.WithAccess(t, 1, nil)
	for _, repo := range []string{"payments/api", "merger/plans"} {
		f.PushImage(f.Nodes[0], repo, "1", "")
	}

	f.User("root")
	f.User("olga", "owner:payments/**")
	f.User("bob")
	f.Propose(fsm.ChangeGroup{Group: "merger", Members: []string{"bob"}})
	f.Grant("group:merger", "push:merger/**")

	return f
}

// askAccess asks the API to explain an access decision, and returns the response. The question has the form "SUBJECT
// PERMISSION REPOSITORY", and credentials is the Authorization header.
func askAccess(f *apitest.Fixture, credentials, question string) apitest.Answer {
	words := strings.Fields(question)
	query := url.Values{"subject": {words[0]}, "right": {words[1]}, "repository": {words[2]}}
	return f.Do("GET", "/api/v1/access/explain?"+query.Encode(), nil, credentials)
}

func TestExplainHidesGrantsOutsideTheCallersNamespace(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := withPaymentsTeam(t)
		f.Grant("group:merger", "pull:**")
		f.Grant("group:mergre", "push:payments/**")
		explain := func(caller, question string) client.Explanation {
			return apitest.Decode[client.Explanation](f, askAccess(f, f.As(caller), question))
		}

		if got := explain("bob", "bob push merger/plans"); got.Reason != "group:merger push merger/**" {
			t.Errorf("explanation of bob's own push = %+v, want the grant of group:merger as the reason", got)
		}
		if got := explain("bob", "bob push payments/api"); got.NearMiss == nil || got.NearMiss.Subject != "group:merger" {
			t.Errorf("closest grant shown to bob = %+v, want that of his own group, group:merger", got.NearMiss)
		}
		if got := explain("root", "bob push payments/api"); got.Suggestion != "group:merger" {
			t.Errorf("the administrator's explanation of bob's push = %+v, want the suggestion group:merger", got)
		}

		f.Want(askAccess(f, f.As("bob"), "olga pull merger/plans"), 403, apierr.Denied)
		for _, question := range []string{"bob pull merger/plans", "bob pull payments", "root backup payments/api"} {
			f.Want(askAccess(f, f.As("olga"), question), 403, apierr.Denied)
		}

		if got := explain("olga", "group:mergre push payments/api"); got.Grant == nil {
			t.Errorf("the owner's explanation of a push in her namespace = %+v, want it to show the grant", got)
		}
		got := explain("olga", "bob pull payments/api")
		if !got.Allowed || got.Grant != nil || strings.Contains(got.Reason, "merger") {
			t.Errorf("the owner's explanation of a grant outside her namespace = %+v, want it allowed without details", got)
		}
		if got := explain("olga", "bob push payments/api"); got != explain("olga", "bobb push payments/api") {
			t.Errorf("explanation of the denial for an existing user = %+v, want the same as for an unknown user", got)
		}
	})
}

func TestGrantsThatMatchNothingGetWarnings(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := withPaymentsTeam(t)

		for _, test := range []struct{ caller, subject, pattern, want string }{
			{"root", "bob", "payments/**", ""},
			{"root", "group:merger", "**", ""},
			{"root", "bob", "payments", "payments matches no repository yet; did you mean payments/**?"},
			{"root", "bob", "paymnets/*", "paymnets/* matches no repository yet; did you mean payments/*?"},
			{"root", "bob", "retail/**", "retail/** matches no repository yet"},
			{"root", "group:mergre", "**", "the group mergre has no known members; did you mean merger?"},
			{"olga", "group:mergre", "payments/**", "the group mergre has no known members"},
			{"olga", "bob", "payments/aip", "payments/aip matches no repository yet; did you mean payments/api?"},
		} {
			body := `{"subject":"` + test.subject + `","right":"pull","pattern":"` + test.pattern + `"}`
			response := f.Want(f.Do("POST", "/api/v1/access/grant", body, f.As(test.caller)), 200, "")

			got := strings.Trim(strings.TrimPrefix(response.Header.Get("Warning"), "299 - "), `"`)
			if got != test.want {
				t.Errorf("%s grants %s: got the warning %q, want %q", test.caller, body, got, test.want)
			}
		}

		got := apitest.Decode[[]client.GrantWarning](f, f.Do("GET", "/api/v1/access/check?subject=bob", nil, f.As("olga")))
		if !slices.Equal(got, []client.GrantWarning{{Pattern: "payments/aip", Suggestion: "payments/api"}}) {
			t.Errorf("the owner sees the warnings %v, want only the one about payments/aip", got)
		}

		for caller, wantsName := range map[string]bool{"root": true, "olga": false} {
			body := `{"subject":"rooot","right":"pull","pattern":"payments/**"}`
			refusal := f.Want(f.Do("POST", "/api/v1/access/grant", body, f.As(caller)), 404, apierr.NameUnknown)
			if strings.Contains(string(refusal.Content), "did you mean root") != wantsName {
				t.Errorf("refusal for %s = %s, want a suggested user name: %v", caller, refusal.Content, wantsName)
			}
		}
	})
}

func TestOwnerGrantWarnsOfWiderGrants(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := withPaymentsTeam(t)
		wantWarning := func(caller, right, want string) {
			t.Helper()

			body := `{"subject":"bob","right":"` + right + `","pattern":"payments/**"}`
			response := f.Want(f.Do("POST", "/api/v1/access/grant", body, f.As(caller)), 200, "")

			got := response.Header.Get("Warning")
			if !strings.Contains(got, want) || (want == "" && got != "") {
				t.Errorf("%s grants %s: got the warning %q, want %q", caller, right, got, want)
			}
		}

		f.Grant("bob", "pull:**")
		f.User("carol", "monitor:**")
		wantWarning("root", "owner", "")

		f.Grant("carol", "push:**")
		wantWarning("root", "owner", "wider grants also apply in payments/**: carol push **;")
		wantWarning("root", "push", "")
		wantWarning("olga", "pull", "")

		f.User("dave", "pull:*/api", "push:**/api", "delete:**")
		wantWarning("root", "owner", ", and 1 more;")
	})
}

func TestWhoAmIAndExplainShowARobotsNamespace(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := withPaymentsTeam(t)
		f.Grant("authenticated", "push:sandbox/**")

		added := f.Do("POST", "/api/v1/access/robot/add", `{"name":"payments-ci"}`, f.As("olga"))
		robot := apitest.BasicOf("payments-ci", apitest.Decode[client.RobotSecret](f, added).Secret)

		identity := apitest.Decode[client.Identity](f, f.Do("GET", "/api/v1/access/whoami", nil, robot))
		if identity.Kind != "robot" || identity.Namespace != "payments" {
			t.Errorf("the robot is described as %+v, want a robot of the namespace payments", identity)
		}

		got := apitest.Decode[client.Explanation](f, askAccess(f, robot, "payments-ci push sandbox/app"))
		if got.Allowed || !strings.Contains(got.Reason, "outside its namespace") {
			t.Errorf("explanation of the robot's push to sandbox/app = %+v, want it denied as outside its namespace", got)
		}

		join := client.MembersRequest{Group: "merger", Members: []string{"payments-ci"}}
		f.Want(f.Admin("/access/group/add", join), 403, apierr.Denied)
	})
}

func TestPoliciesAndWebhooksThatMatchNothingGetWarnings(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := withPaymentsTeam(t)

		for name, want := range map[string]string{"payments": "", "paymnets": "did you mean payments/**?"} {
			policy := client.Policy{Pattern: name + "/**", KeepLast: 5}
			wantWarning(t, f.Admin(client.SetPolicy.Path, policy), want)
			wantWarning(t, f.Admin(client.RemovePolicy.Path, policy.Key()), "")

			hook := loopbackHook(name)
			hook.Repositories = &[]string{policy.Pattern}
			wantWarning(t, f.Admin(client.AddWebhook.Path, hook), want)
			wantWarning(t, f.Admin(client.SetWebhook.Path, hook), want)
		}
	})
}

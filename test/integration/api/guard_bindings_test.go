package api

import (
	"maps"
	"testing"
	"time"

	"pier/api/apierr"
	"pier/api/client"
	"pier/test/kit/apitest"
	"pier/test/kit/bubble"
	"pier/test/kit/oidc"
)

// withAccounts starts two nodes that accept the ID tokens of a provider's users.
func withAccounts(t *testing.T) (*apitest.Fixture, *oidc.Server) {
	f, issuer := apitest.WithOIDCUsers(t, 2, nil)
	f.Provide(issuer, func(o *client.OIDC) { o.IDTokens = true })
	return f, issuer
}

// logInAs sends the last node an ID token for the provider account with the given ID and name, and returns the response
// of the token exchange.
func logInAs(f *apitest.Fixture, issuer *oidc.Server, id any, name string, more map[string]any) apitest.Answer {
	claims := map[string]any{"aud": issuer.ClientID, "sub": id, "preferred_username": name}
	maps.Copy(claims, more)
	form := exchangeForm(issuer.Token(time.Now(), claims))
	form.Set("scope", "repository:team/app:* account:self:*")
	return f.PostToken(f.Nodes[len(f.Nodes)-1], form)
}

// bearerHeader returns the Authorization header for the token in a response of the token service.
func bearerHeader(f *apitest.Fixture, a apitest.Answer) string {
	f.Helper()
	return "Authorization: Bearer " + f.IssuedToken(a).Token
}

func TestUsersAreBoundToTheirID(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f, issuer := withAccounts(t)
		refused := func(id any, name string) string {
			t.Helper()
			return string(f.Want(logInAs(f, issuer, id, name, nil), 401, apierr.Unauthorized).Content)
		}
		f.Want(f.Admin("/access/user/add", client.UserRequest{Name: "jane", Provider: "corp"}), 200, "")
		f.Grant("jane", "push:team/app")
		refused(nil, "jane")

		// A provider account that has logged in before remains the same Pier user, even after it changes to an unused name.
		bearerHeader(f, logInAs(f, issuer, "2", "mallory", nil))
		wantPush(f, bearerHeader(f, logInAs(f, issuer, "2", "jane", nil)), 403)
		refused("3", "mallory")
		f.Want(f.Admin("/access/change", client.PrincipalChange{Name: "mallory", Disabled: new(true)}), 200, "")
		refused("2", "innocent")

		jane := bearerHeader(f, logInAs(f, issuer, "1", "jane", nil))
		wantPush(f, jane, 201)
		wantContains(t, refused("4", "JANE"), "pier user unbind jane")
		wantPush(f, bearerHeader(f, logInAs(f, issuer, "1", "jane.married", nil)), 201)

		f.Want(f.Admin("/access/change", client.PrincipalChange{Name: "jane", Unbind: true}), 200, "")
		wantPush(f, jane, 401)
		wantPush(f, bearerHeader(f, logInAs(f, issuer, "4", "jane", nil)), 201)
		refused("1", "jane")

		// Switch to a new issuer. The same ID then means a different account, because IDs are unique only within an issuer.
		issuer = f.NewIssuer()
		f.Provide(issuer, func(o *client.OIDC) { o.IDTokens = true })
		refused("4", "jane")
	})
}

func TestOnlyOneOfTwoAccountsCanClaimAUserName(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f, issuer := withAccounts(t)
		statuses := make(chan int)
		for _, id := range []string{"1", "2", "1", "2"} {
			go func() { statuses <- logInAs(f, issuer, id, "jane", nil).StatusCode }()
		}
		count := map[int]int{}
		for range 4 {
			count[<-statuses]++
		}
		if count[200] != 2 || count[401] != 2 {
			t.Errorf("status counts of two accounts that log in twice under one name = %v, want two 200s and two 401s",
				count)
		}
	})
}

func TestRemovedProviderFreesNames(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f, issuer := withAccounts(t)
		bearerHeader(f, logInAs(f, issuer, "1", "jane", nil))
		bearerHeader(f, logInAs(f, issuer, "2", "joe", nil))
		// The administrator adds jane to a group. The provider account that used her name earlier must not get that group.
		f.Want(f.Admin("/access/user/add", client.UserRequest{Name: "jane", Provider: "corp", Groups: []string{"admins"}}),
			409, apierr.Conflict)
		f.Grant("jane", "push:team/app")
		f.Want(f.Admin("/access/provider/remove", client.NameRequest{Name: "corp"}), 200, "")
		f.Want(f.Admin("/access/user/add", client.UserRequest{Name: "joe", Password: "long enough"}), 200, "")
		f.Want(f.Admin("/access/user/add", client.UserRequest{Name: "jane", Password: "long enough"}), 409, apierr.Conflict)
	})
}

// Trust rules are bound to a project's ID, because someone else can later register the project's name.
func TestTrustRulesAreBoundToTheirProject(t *testing.T) {
	github := func(repository, owner string) map[string]any {
		return map[string]any{
			"repository": "team/app", "repository_id": repository, "repository_owner": "team", "repository_owner_id": owner,
		}
	}
	gitlab := func(project int) map[string]any {
		return map[string]any{"project_path": "team/app", "project_id": project}
	}

	for claim, c := range map[string]struct{ first, honest, other map[string]any }{
		"repository=team/app":   {github("1", "1"), github("1", "1"), github("2", "1")},
		"sub=repo:team/app:*":   {github("1", "1"), github("1", "1"), github("2", "1")},
		"repository=team/*":     {github("1", "1"), github("2", "1"), github("3", "2")},
		"project_path=team/app": {gitlab(1), gitlab(1), gitlab(2)},
	} {
		t.Run(claim, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				f, issuer := withAccounts(t)
				addRobotWithoutSecret(f, "ci", "push:team/app")
				rule := client.TrustRequest{Replace: true, Rule: client.TrustRule{
					Name: "ci", Robot: "ci", Issuer: issuer.Issuer(), Audience: "registry", Claims: []string{claim},
				}}
				job := func(claims map[string]any) string { return apitest.BasicOf("ci", issuer.Token(time.Now(), claims)) }

				f.Want(f.Admin("/access/trust/add", rule), 200, "")
				wantPush(f, job(c.first), 201)
				wantPush(f, job(c.honest), 201)
				wantPush(f, job(c.other), 401)

				f.Want(f.Admin("/access/trust/add", rule), 200, "")
				wantPush(f, job(c.other), 201)
				wantPush(f, job(c.first), 401)
			})
		})
	}
}

func TestNamespacesRobotDoesNotLockOutAUser(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f, issuer := withAccounts(t)
		f.Want(f.Admin(client.AddRobot.Path, client.RobotRequest{Name: "team-x", Namespace: "team"}), 200, "")
		f.Grant("team-x", "push:team/app")

		wantPush(f, bearerHeader(f, logInAs(f, issuer, "1", "team-x", nil)), 403)

		accounts := f.Do("GET", client.Prefix+client.ListAccess.Path, nil, f.As("root"))
		wantContains(t, string(accounts.Content), `"team-x--`)
	})
}

package api

import (
	"testing"

	"pier/api/client"
	"pier/fsm"
	"pier/test/kit/apitest"
	"pier/test/kit/bubble"
)

func TestEarlierSessionsLoseGroupsThatANewLoginLacks(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f, issuer := withAccounts(t)
		logIn := func(groups ...string) string {
			return bearerHeader(f, logInAs(f, issuer, "1", "carol", map[string]any{"groups": append([]string{}, groups...)}))
		}

		old := logIn("engineering")

		logIn("engineering", "design")
		version := f.Nodes[1].State.AccessVersion()
		logIn("design", "engineering")
		if f.Nodes[1].State.AccessVersion() != version {
			t.Error("an ordinary login changed the version of the access state, want it unchanged")
		}
		wantPush(f, old, 201)

		logIn()
		wantPush(f, old, 403)
		f.Want(f.Do("GET", "/api/v1/account", nil, old), 200, "")
		wantPush(f, logIn("engineering"), 201)

		// Groups that were assigned in Pier don't depend on the provider.
		f.Propose(fsm.ChangeGroup{Group: "engineering", Members: []string{"carol"}})
		wantPush(f, logIn(), 201)

		f.Propose(fsm.DeletePrincipal{Name: "carol"})
		if _, found, _ := f.Nodes[1].State.Document(fsm.KindLoginGroups, "carol"); found {
			t.Error("the groups of a removed user are still stored, want them deleted")
		}
	})
}

// The first login is held up while another one learns that the user has lost a group.
func TestOvertakenLoginRestoresNoGroup(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f, issuer := withAccounts(t)
		logIn := func(groups ...string) string {
			return bearerHeader(f, logInAs(f, issuer, "1", "carol", map[string]any{"groups": groups}))
		}

		session := logIn("engineering")
		token := personalToken(f, "carol", session, client.TokenRequest{Name: "t"})

		node := f.Nodes[1]
		node.UseLog(apitest.HoldUp[fsm.RecordLoginGroups](node.Log, func() { logIn("sales") }))
		logIn("engineering", "design")

		wantPush(f, session, 403)
		wantPush(f, token, 403)
		wantPush(f, logIn("engineering"), 201)
		wantPush(f, token, 201)
	})
}

package api

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"pier/api/apierr"
	"pier/api/client"
	"pier/fsm"
	"pier/test/kit/apitest"
	"pier/test/kit/bubble"
	"pier/test/kit/cosign"
	"pier/test/kit/tier"
)

// allowLoopback lets the webhooks and trust rules of namespace owners use 127.0.0.1.
func (f payAndShop) allowLoopback() {
	f.Helper()
	f.post(200, "root", client.SetOwnerLimits.Path, client.OwnerLimitsChange{AllowHosts: []string{"127.0.0.1"}})
}

func loopbackHook(name string) client.WebhookRequest {
	return client.WebhookRequest{Name: name, URL: new("http://127.0.0.1:1"), Registry: new("r.lan")}
}

func loopbackRule(name, robot string) client.TrustRequest {
	return client.TrustRequest{Replace: true, Rule: client.TrustRule{
		Name: name, Robot: robot, Issuer: "https://127.0.0.1:1", Audience: "registry", AnyJob: true,
	}}
}

// addRobot adds a robot to a namespace, and returns its Authorization header.
func (f payAndShop) addRobot(namespace, name string) string {
	f.Helper()

	response := f.Want(f.Admin(client.AddRobot.Path, client.RobotRequest{Name: name, Namespace: namespace}), 200, "")
	return apitest.BasicOf(name, apitest.Decode[client.RobotSecret](f.Fixture, response).Secret)
}

func TestNamesBelongToTheLongestNamespace(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := newPayAndShop(t)
		f.User("carol", "owner:pay-ments/**", "owner:pay/web/**")
		f.allowLoopback()
		f.addRobot("pay", "pay-ci")

		for name, status := range map[string]int{"pay-ments-ci": 409, "pay-web-ci": 409, "pay-mentsci": 200} {
			f.post(status, "alice", client.AddRobot.Path, client.RobotRequest{Name: name})
			f.post(status, "alice", client.AddTrustRule.Path, loopbackRule(name, "pay-ci"))
			f.post(status, "alice", client.AddWebhook.Path, loopbackHook(name))
		}

		// Version 0.2.0 let owners create sub-namespaces. Such a sub-namespace doesn't reserve the names with its prefix, so
		// other namespaces can still use them.
		f.Propose(fsm.PutDelegatedGrant{Grant: fsm.Grant{Subject: "alice", Right: "owner", Pattern: "pay/ments/a/**"}})
		f.post(409, "alice", client.AddRobot.Path, client.RobotRequest{Name: "pay-ments-a-ci", Namespace: "pay/ments/a"})
		f.post(200, "carol", client.AddRobot.Path, client.RobotRequest{Name: "pay-ments-a-ci", Namespace: "pay-ments"})
		f.post(200, "carol", client.AddRobot.Path, client.RobotRequest{Name: "pay-web-ci", Namespace: "pay/web"})

		f.post(400, "alice", client.AddRobot.Path, client.RobotRequest{Name: "pay-x--6b86b273ff"})
	})
}

func TestRobotNamesAreCheckedAgainstTheDirectory(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := newPayAndShop(t)
		f.post(200, "root", "/access/provider/add", client.ProviderRequest{Provider: f.DeadProvider()})
		f.post(200, "root", "/access/user/add", client.UserRequest{Name: "pay-roll", Provider: "corp"})

		// Adding the robot pay-ci gets a 503, because the LDAP directory is down and might have a user with that name.
		for name, status := range map[string]int{"pay-roll": 409, "pay-Roll": 409, "pay-ci": 503} {
			f.post(status, "alice", client.AddRobot.Path, client.RobotRequest{Name: name})
		}
	})
}

func TestEachNamespaceHasItsOwnResourceLimits(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		f := newPayAndShop(t)
		f.allowLoopback()

		var robots []string
		for i := range 100 {
			robots = append(robots, f.addRobot("pay", fmt.Sprint("pay-", i)))
		}
		f.Grant("alice", "owner:pay/web/**")
		f.post(409, "alice", client.AddRobot.Path, client.RobotRequest{Name: "pay-web-ci", Namespace: "pay/web"})
		neighbor := f.addRobot("shop", "shop-ci")

		for i := range 50 {
			f.post(200, "alice", client.AddTrustRule.Path, loopbackRule(fmt.Sprint("pay-", i), "pay-0"))
		}
		f.post(409, "alice", client.AddTrustRule.Path, loopbackRule("pay-more", "pay-0"))
		f.post(200, "alice", client.AddTrustRule.Path, loopbackRule("pay-0", "pay-1"))
		f.post(200, "bob", client.AddTrustRule.Path, loopbackRule("shop-ci", "shop-ci"))

		f.Grant("authenticated", "report:**")
		report := func(robot string) apitest.Answer {
			return f.Do("POST", client.Prefix+client.SetInUse.Path, `{"images":["pay/app:1","shop/app:1"]}`, robot)
		}
		for _, robot := range robots[:20] {
			f.Want(report(robot), 200, "")
		}
		f.Want(report(robots[20]), 409, apierr.Conflict)
		f.Want(report(robots[0]), 200, "")
		f.Want(report(neighbor), 200, "")
	})
}

func TestTeamsWithACommonPrefixCountTheirOwnLists(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := newPayAndShop(t)
		f.User("carol", "owner:org/a/**", "owner:org/b/**")
		f.Grant("authenticated", "report:**")

		report := func(namespace, name string) apitest.Answer {
			body := fmt.Sprintf(`{"images":["%s/app:1"]}`, namespace)
			return f.Do("POST", client.Prefix+client.SetInUse.Path, body, f.addRobot(namespace, name))
		}

		for i := range 20 {
			f.Want(report("org/a/web", fmt.Sprint("org-a-web-", i)), 200, "")
		}
		f.Want(report("org/a/db", "org-a-db-ci"), 409, apierr.Conflict)
		f.Want(report("org/b", "org-b-ci"), 200, "")
	})
}

// wantWarning checks for a 200 with a warning that contains want, or without warnings if want is empty.
func wantWarning(t *testing.T, response apitest.Answer, want string) {
	t.Helper()

	got := strings.Join(response.Header.Values("Warning"), "\n")
	if response.StatusCode != 200 || !strings.Contains(got, want) || (want == "" && got != "") {
		t.Errorf("response = %d %s with the warnings %q, want 200 and a warning with %q (none if that is empty)",
			response.StatusCode, response.Content, got, want)
	}
}

func TestSuspendedWebhooksCauseWarnings(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := newPayAndShop(t)
		f.allowLoopback()
		f.post(200, "alice", client.AddWebhook.Path, loopbackHook("pay-ci"))

		const warning = "the webhook pay-ci sends no events"
		tighter := client.OwnerLimitsChange{RemoveHosts: []string{"127.0.0.1"}}
		wantWarning(t, f.Admin(client.SetOwnerLimits.Path, tighter), warning)
		f.wantVisible("root", client.Diagnose.Path, warning)

		for _, path := range []string{client.GetOwnerLimits.Path, client.ListWebhooks.Path} {
			wantWarning(t, f.Do("GET", client.Prefix+path, nil, f.As("alice")), warning)
			wantWarning(t, f.Do("GET", client.Prefix+path, nil, f.As("bob")), "")
		}
	})
}

func TestDoctorFindsNamespacesWithoutAnOwner(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := newPayAndShop(t)
		f.allowLoopback()
		f.addRobot("pay/web", "pay-web-ci")
		f.addRobot("a", "a-ci")
		f.Grant("a-ci", "owner:a/**")

		hook := loopbackHook("b-ci")
		hook.Namespace = "b"
		f.post(200, "root", client.AddWebhook.Path, hook)

		signer := client.Signer{Name: "release", Namespace: "c", Keys: []string{cosign.NewKey().Public()}}
		f.post(200, "root", client.AddSigner.Path, signer)
		f.post(200, "root", client.SetPolicy.Path, client.Policy{Pattern: "d/**", Namespace: "d", KeepLast: 1})

		for _, namespace := range []string{"a", "b", "c", "d"} {
			f.wantVisible("root", client.Diagnose.Path, "the namespace "+namespace+" has", "the namespace pay")
		}
	})
}

func TestWhoAmIShowsWhatANamespacesRobotMayDo(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := newPayAndShop(t)
		robot := f.addRobot("pay", "pay-ci")
		f.Grant("authenticated", "push:*/cache", "delete:shop/**", "monitor:**")

		got := apitest.Decode[client.Identity](f.Fixture, f.Do("GET", client.Prefix+client.WhoAmI.Path, nil, robot))
		want := []client.Grant{
			{Subject: "authenticated", Right: "pull", Pattern: "*/cache"},
			{Subject: "authenticated", Right: "push", Pattern: "pay/cache"},
		}
		if !slices.Equal(got.Grants, want) {
			t.Errorf("the robot's grants according to whoami = %v, want %v", got.Grants, want)
		}
	})
}

func TestSignerUsedByAnOwnersPolicyCantBeRemoved(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := newPayAndShop(t)
		f.post(200, "alice", client.AddSigner.Path, client.Signer{Name: "ci", Keys: []string{cosign.NewKey().Public()}})

		f.post(400, "root", client.SetPolicy.Path, client.Policy{Pattern: "pay/**", Signers: []string{"pay/ci"}})
		f.post(200, "alice", client.SetPolicy.Path, client.Policy{Pattern: "pay/**", Signers: []string{"ci"}})
		f.post(409, "alice", client.RemoveSigner.Path, client.NameRequest{Name: "ci"})
	})
}

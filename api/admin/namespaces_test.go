package admin_test

import (
	"fmt"
	"testing"

	"pier/api/apierr"
	"pier/api/client"
	"pier/test/kit/apitest"
	"pier/test/kit/bubble"
)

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

		// A namespace that an owner has made up neither wins a name nor blocks it.
		f.post(200, "alice", client.AddGrant.Path, client.Grant{Subject: "alice", Right: "owner", Pattern: "pay/ments/a/**"})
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

		// The directory doesn't respond, so nobody can tell whether it has a user named pay-ci.
		for name, status := range map[string]int{"pay-roll": 409, "pay-Roll": 409, "pay-ci": 503} {
			f.post(status, "alice", client.AddRobot.Path, client.RobotRequest{Name: name})
		}
	})
}

func TestNamespacesHaveBoundsOfTheirOwn(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := newPayAndShop(t)
		f.allowLoopback()

		var robots []string
		for i := range 100 {
			robots = append(robots, f.addRobot("pay", fmt.Sprint("pay-", i)))
		}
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

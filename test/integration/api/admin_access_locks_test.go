package api

import (
	"testing"

	"pier/api/client"
	"pier/test/kit/bubble"
)

func TestOwnersCantEnableRobotsThatAnAdministratorDisabled(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := newPayAndShop(t)
		f.addRobot("pay", "pay-ci")
		setDisabled := func(status int, user string, disabled bool) {
			t.Helper()
			f.post(status, user, client.ChangePrincipal.Path, client.PrincipalChange{Name: "pay-ci", Disabled: &disabled})
		}

		setDisabled(200, "root", true)
		setDisabled(200, "alice", true)
		f.post(200, "alice", client.RotateRobot.Path, client.RotateRequest{Name: "pay-ci"})
		setDisabled(403, "alice", false)
		f.post(403, "alice", client.RemovePrincipal.Path, client.RemovalRequest{Name: "pay-ci"})
		f.post(404, "bob", client.RemovePrincipal.Path, client.RemovalRequest{Name: "pay-ci"})

		setDisabled(200, "root", false)
		setDisabled(200, "alice", true)
		setDisabled(200, "alice", false)
	})
}

//go:build e2e

package browser

import (
	"testing"

	"github.com/google/go-containerregistry/pkg/authn"
	"github.com/google/go-containerregistry/pkg/v1/remote"

	"pier/api/client"
)

// A user without the admin permission creates and revokes a personal token, and changes their password.
func TestUserManagesTokensAndPassword(t *testing.T) {
	t.Parallel()
	c := startCluster(t)
	x, alice := c.Nodes[0], asUser(c, "alice")
	image := host(x) + "/team/app:1"
	alice.pushRandom(image)
	pulls := func(password string) bool {
		_, err := remote.Head(alice.reference(image), remote.WithAuth(&authn.Basic{Username: "alice", Password: password}))
		return err == nil
	}
	b := openBrowser(t)
	b.logIn(x, "alice")
	b.press("Account and settings")
	b.follow("Password and tokens")
	password := passwordOf("alice")
	for _, scripts := range []bool{true, false} {
		if !scripts {
			b.withoutScripts()
		}
		b.visit(x.URL() + "/-/account")
		b.waitForText("push team/**")
		b.fill("Your password", password)
		b.enter("Name", "laptop")
		b.waitForText("Token laptop")
		token := evaluate[string](b, "document.querySelector('.secret code').innerText")
		if !pulls(token) {
			t.Error("the pull with the new personal token failed, want success")
		}
		b.follow("Done")
		b.press("Revoke laptop")
		b.follow("Revoke")
		if pulls(token) {
			t.Error("the pull succeeded although the token was revoked, want a refusal")
		}

		next := password + "!"
		change := func(current, again, want string) {
			b.visit(x.URL() + "/-/account")
			b.press("Change password…")
			b.fill("Current password", current)
			b.fill("New password", next)
			b.enter("Confirm new password", again)
			b.waitForText(want)
		}
		change("a wrong guess", next, "Current password: the current password is wrong")
		change(password, next+"?", "Confirm new password: the new passwords differ")
		change(password, next, "Your password was changed.")
		if pulls(password) || !pulls(next) {
			t.Error("after the password change, the old password worked or the new one failed; want only the new one to work")
		}
		password = next
	}
}

// An administrator postpones the expiry of a robot, and revokes a cluster invite.
func TestExtendRobotAndRevokeInvite(t *testing.T) {
	t.Parallel()
	c := startCluster(t)
	x, ctx := c.Nodes[0], t.Context()
	_, err := client.AddRobot.Do(ctx, x.Control(), client.RobotRequest{Name: "ci", TTL: "1h"})
	c.Must(err)
	_, err = client.CreateInvite.Do(ctx, x.Control(), client.InviteRequest{})
	c.Must(err)
	invites, err := client.ListInvites.Do(ctx, x.Control(), client.None{})
	c.Must(err)

	b := openBrowser(t)
	b.logIn(x, "root")
	b.visit(x.URL() + "/-/access/ci")
	b.press("Extend…")
	b.fill("Your password", passwordOf("root"))
	b.follow("Extend")
	if all, err := client.ListAccess.Do(ctx, x.Control(), client.None{}); err != nil ||
		all.Principals[1].Name != "ci" || all.Principals[1].State != client.StateActive {
		t.Errorf("accounts after extending the robot = %+v, %v, want ci to be active", all, err)
	}
	b.follow("Cluster")
	b.waitForText("checks passed") // The findings move the invites down.
	b.follow("Revoke " + invites[0].ID)
	if left, err := client.ListInvites.Do(ctx, x.Control(), client.None{}); err != nil || len(left) > 0 {
		t.Errorf("invites after the revocation = %+v, %v, want none", left, err)
	}
}

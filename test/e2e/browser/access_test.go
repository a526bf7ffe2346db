//go:build e2e

package browser

import (
	"strings"
	"testing"

	"github.com/google/go-containerregistry/pkg/authn"
	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/random"
	"github.com/google/go-containerregistry/pkg/v1/remote"
)

// An administrator grants a user the push permission and revokes it again, reads the user's activity, and adds a robot.
func TestAccessPageGrantsAndRevokesPushPermission(t *testing.T) {
	t.Parallel()
	c := startCluster(t)
	alice, first, second := asUser(c, "alice"), c.Nodes[0], c.Nodes[1]
	content, err := random.Image(1<<10, 1)
	c.Must(err)
	b := openBrowser(t)
	for _, scripts := range []bool{true, false} {
		repo := map[bool]string{true: "shop/app", false: "shop/plain"}[scripts]
		image := host(second) + "/" + repo + ":1"
		mayPush := func() bool { return remote.Write(alice.reference(image), content, alice.user) == nil }
		if !scripts {
			b.withoutScripts()
		}
		b.logIn(first, "root")
		b.follow("Settings")
		b.press("Check someone's access")
		b.fill("User, robot or group", "alice")
		b.enter("Repository", repo)
		b.waitForText("No: no grant allows it")
		if mayPush() {
			t.Fatal("alice's push succeeded although she has no grant, want a refusal")
		}
		b.follow("alice")
		b.enter("Repositories", repo)
		if !mayPush() {
			t.Error("alice's push failed although she was granted the push permission, want success")
		}
		b.follow("Revoke push " + repo)
		if mayPush() {
			t.Error("alice's push succeeded although her grant was revoked, want a refusal")
		}

		b.follow("Activity")
		b.enter("Repository", repo)
		b.waitForText("alice pushed "+repo+":1", "alice could not pull from "+repo)

		b.follow("Settings")
		b.press("Add robot")
		robot := "ci-" + strings.ReplaceAll(repo, "/", "-")
		b.fill("Name", robot)
		b.fill("Your password", passwordOf("root"))
		b.enter("Repositories", repo)
		b.waitForText("Secret for " + robot)
		secret := evaluate[string](b, "document.querySelector('.secret code').innerText")
		if got := (account{c, remote.WithAuth(&authn.Basic{Username: robot, Password: secret})}).digest(
			image); got == (v1.Hash{}) {
			t.Errorf("the new robot %s couldn't read the image with its secret, want success", robot)
		}
	}
}

// If a deleted tag's name is in use again, the Trash page restores the tag with the suffix "-old".
func TestRestoredTagGetsSuffixIfItsNameIsTaken(t *testing.T) {
	t.Parallel()

	c := startCluster(t)
	x, root := c.Nodes[0], asUser(c, "root")
	var digests [2]v1.Hash
	b := openBrowser(t)
	b.logIn(x, "root")

	for i := range digests {
		digests[i] = root.pushRandom(host(x) + "/team/app:1")
		if i == 0 {
			b.visit(x.URL() + "/team/app:1")
			b.press("Delete tag…")
			b.follow("Delete")
		}
	}

	b.follow("Trash")
	b.follow("Restore team/app 1")
	for tag, want := range map[string]v1.Hash{"1": digests[1], "1-old": digests[0]} {
		if got := root.digest(host(x) + "/team/app:" + tag); got != want {
			t.Errorf("after the restore, the tag %s points to %s, want %s", tag, got, want)
		}
	}
}

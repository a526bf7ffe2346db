//go:build e2e

package browser

import (
	"fmt"
	"testing"
	"time"

	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/remote"

	"pier/api/client"
	"pier/test/kit/harness"
	"pier/test/kit/wait"
)

// An administrator adds another cluster as an upstream with an update delay, accepts a pending tag update, and then
// migrates the upstream's images and removes it.
func TestAddSyncAndRemoveUpstream(t *testing.T) {
	t.Parallel()
	c, other := startCluster(t), harness.StartWith(t, 1, harness.Options{Loopback: true})
	first, there := c.Nodes[0], host(other.Nodes[0])
	b := openBrowser(t)
	b.logIn(first, "root")
	b.follow("Add upstream")
	b.fill("Registry", there)
	b.fill("Local prefix", "hq")
	b.enter("User", "acme")
	b.waitForText("credentials need both a user and a password")
	b.fill("Password", "secret")
	b.fill("Tag cache duration", "0")
	b.enter("Delay", "3d")
	b.waitForText("Saved the upstream "+there, "reachable")

	root := asUser(c, "root")
	asUser(other, "root").pushRandom(there + "/app:1")
	pull := func() v1.Hash {
		got, err := remote.Get(root.reference(host(first)+"/hq/app:1"), root.user)
		c.Must(err)
		return got.Digest
	}
	old := pull()
	moved := asUser(other, "root").pushRandom(there + "/app:1")
	if got := pull(); got != old {
		t.Errorf("the mirrored tag moved to %s at once, want it to stay at %s during the delay", got, old)
	}
	b.follow("Test")
	b.waitForText("responded in", "Pending updates", moved.Hex[:12])
	b.follow("Accept hq/app:1")
	b.waitForText("hq/app:1 now points to " + moved.Hex[:12])
	b.follow("Repositories under hq")
	b.follow("hq/app")
	b.waitForText("Mirror of", there+"/app")
	b.follow(there + "/app")

	b.follow("Edit")
	b.enter("Scheduled sync", "**")
	late := asUser(other, "root").pushRandom(there + "/late:1")
	b.follow("Remove…")
	wait.Until(t, time.Minute, "the final sync run has ended", func() error {
		u, err := client.GetUpstream.Do(t.Context(), first.Control(), client.NameRequest{Name: there})
		if err == nil && u.Due {
			err = fmt.Errorf("the sync is still due, and its progress is %+v", u.Copying)
		}
		return err
	})
	b.visit(evaluate[string](b, "location.href"))
	b.follow("Remove")
	b.waitForText("Removed the upstream", "No upstreams yet.")
	if got := root.digest(host(first) + "/hq/late:1"); got != late {
		t.Errorf("digest of hq/late:1 after the upstream's removal = %s, want %s from the final sync run", got, late)
	}
}

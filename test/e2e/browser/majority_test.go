//go:build e2e

package browser

import (
	"net/http"
	"strings"
	"testing"

	"pier/api/client"
)

// While two of three nodes are stopped, the web UI says why it refuses. On the operator's word, it shows images but
// refuses changes. The nodes start again while a page is open. The test isn't parallel, because a process that another
// test forks would briefly hold the ports of the stopped nodes.
func TestPagesAreReadOnlyWithoutQuorum(t *testing.T) {
	const banner = "This node can't reach a quorum."

	c := startCluster(t)
	x, root := c.Nodes[0], asUser(c, "root")
	tag := host(x) + "/team/app:1"
	digest := root.pushRandom(tag)

	b := openBrowser(t)
	b.logIn(x, "root")
	b.visit(x.URL() + "/team/app:1")
	b.press("Delete tag…")

	for _, other := range c.Nodes[1:] {
		other.Stop()
	}
	c.Must(client.ServeStale.Run(t.Context(), x.Control(), client.ServeStaleRequest{}))

	if status := b.follow("Delete"); status != http.StatusServiceUnavailable {
		t.Errorf("status of a deletion without a quorum = %d, want 503", status)
	}
	b.waitForText("reaches no majority", "Delete the tag 1?")

	c.Must(client.ServeStale.Run(t.Context(), x.Control(), client.ServeStaleRequest{End: true}))
	if status := b.visit(x.URL() + "/team/app:1"); status != http.StatusServiceUnavailable {
		t.Errorf("status of an image's page without a quorum or the operator's word = %d, want 503", status)
	}
	b.waitForText("reaches no majority", "pier cluster serve-stale")
	c.Must(client.ServeStale.Run(t.Context(), x.Control(), client.ServeStaleRequest{}))

	if got := root.digest(tag); got != digest {
		t.Errorf("after the refused deletion, the tag points to %s, want %s", got, digest)
	}

	if status := b.visit(x.URL() + "/team/app:1"); status != http.StatusOK {
		t.Errorf("status of an image's page without a quorum = %d, want 200", status)
	}
	b.waitForText(banner, "docker pull "+tag)
	if strings.Contains(b.text(), "Delete tag") {
		t.Error("the page offers to delete the tag although there is no quorum")
	}

	b.visit(x.URL() + "/-/cluster")
	b.waitForText(banner, "Pushes have stopped")

	for _, other := range c.Nodes[1:] {
		other.Start()
	}
	b.waitForText("Pulls and pushes work.")
	c.Eventually("the banner disappears", func() bool { return !strings.Contains(b.text(), banner) })
}

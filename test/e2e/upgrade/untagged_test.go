//go:build e2e

package upgrade

import (
	"context"
	"encoding/json"
	"errors"
	"testing"

	"pier/api/client"
	"pier/test/kit/process"
)

const untaggedRepo = "deployed/app"

// untaggedImages holds the digests of an image that the previous version keeps, and of one that it has scheduled for
// removal.
type untaggedImages struct {
	t                 *testing.T
	robot             login
	replaced, deleted string
}

func createUntaggedImages(t *testing.T, n *process.Node, robot login) untaggedImages {
	push := func(tag string) string { return robot.pushForDigest(t, n, untaggedRepo+":"+tag) }

	u := untaggedImages{t: t, robot: robot, replaced: push("latest"), deleted: push("mistake")}
	push("latest")
	change(t, n, "", "image rm "+untaggedRepo+":mistake")

	u.wantScheduled(n)
	return u
}

// removalDates reports for each untagged image whether a node has scheduled its removal.
func (u untaggedImages) removalDates(n *process.Node) map[string]bool {
	var listed []client.UntaggedImage
	must(u.t, repeat(u.t.Context(), func(ctx context.Context) error {
		out, err := n.Pier(ctx, "image", "ls", "--untagged", untaggedRepo, "-o", "json")
		return errors.Join(err, json.Unmarshal([]byte(out), &listed))
	}))

	isScheduled := make(map[string]bool)
	for _, image := range listed {
		isScheduled[image.Digest] = !image.Reasons[0].Until.IsZero()
	}
	return isScheduled
}

// wantScheduled checks that a node will remove the deleted image, but not the replaced one.
func (u untaggedImages) wantScheduled(n *process.Node) {
	u.t.Helper()

	if got := u.removalDates(n); got[u.replaced] || !got[u.deleted] {
		u.t.Errorf("%s has scheduled these removals: %v; want only the deleted image %s", n.Name, got, u.deleted)
	}
}

// wantKept checks that the replaced image survives an immediate garbage collection, unlike the deleted one.
func (u untaggedImages) wantKept(nodes []*process.Node) {
	u.t.Helper()

	u.wantScheduled(nodes[0])
	change(u.t, nodes[0], "", "storage gc --now "+untaggedRepo)

	for _, n := range nodes {
		u.robot.wantImage(u.t, n, untaggedRepo+"@"+u.replaced)
	}

	if got := u.removalDates(nodes[0]); len(got) != 1 {
		u.t.Errorf("untagged images after the collection: %v; want only the replaced image %s", got, u.replaced)
	}
}

package promises

import (
	"fmt"
	"net/http"
	"os"
	"strings"
	"testing"
	"time"

	"pier/test/kit/bubble"
	"pier/test/kit/harness"
	"pier/test/kit/tier"
)

// A node that is cut off from the cluster must close the connection at every request of a push. A Kubernetes Service
// chooses a node per connection, so only reconnecting lets the client reach a healthy node.
func TestCutOffNodeClosesTheConnectionsOfPushes(t *testing.T) {
	tier.Full(t)

	for kind, flags := range map[string]string{"storage node": "", "cache node": "--capacity=0"} {
		t.Run(kind, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) { checkPushConnectionsAreClosed(t, flags) })
		})
	}
}

func checkPushConnectionsAreClosed(t *testing.T, flags string) {
	const uploads, manifests = "/v2/app/blobs/uploads/", "/v2/app/manifests/"

	c := harness.StartWithFlags(t, "", "", "", "", flags)
	lone := c.Nodes[3]
	img := harness.NewImage("app", "latest", 10)
	c.Must(lone.Push(img))
	c.Must(lone.Pull(img))

	startUpload := func(x *harness.Node) string {
		_, resp, err := x.Want(http.StatusAccepted, "POST", uploads, nil)
		c.Must(err)
		return resp.Header.Get("Location")
	}
	own, relayed := startUpload(lone), startUpload(c.Nodes[0])

	for _, x := range c.Others(lone) {
		c.Net.Cut(lone.Name, x.Name)
	}
	time.Sleep(20 * time.Second)

	unknown := harness.NewImage("app", "new", 10).Digest.String()
	for _, want := range []struct {
		method, path string
		status       int
		closes       bool
	}{
		{"HEAD", manifests + "new", 503, true},
		{"POST", uploads, 408, true},
		{"PATCH", own, 408, true},
		{"PATCH", relayed, 408, true},
		{"GET", relayed, 408, true},
		{"PUT", own + "?digest=" + unknown, 408, true},
		{"PUT", manifests + "new", 408, true},
		{"GET", manifests + "latest", 503, true},
	} {
		resp, _, err := lone.Do(want.method, want.path, nil)
		c.Must(err)
		if resp.StatusCode != want.status || resp.Close != want.closes {
			t.Errorf("the cut-off node responded with status %d and closes:%t, want %+v", resp.StatusCode, resp.Close, want)
		}
	}

	c.Net.Heal()
	c.Eventually("the upload continues", func() bool {
		_, _, err := lone.Want(http.StatusAccepted, "PATCH", own, []byte("more"))
		return err == nil
	})
}

// If a layer's only replica is on an unreachable node, pushing its manifest must fail with BLOB_UNKNOWN, so that the
// client uploads the layer again. After status 503, clients would retry only the manifest, for minutes.
func TestLayerOnlyOnACutOffNodeIsReportedAsUnknown(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		c := harness.Start(t, 3)
		leader, lone := c.Leader(), c.Follower()
		img := harness.NewImage("app", "latest", 10)
		for d, content := range img.Blobs {
			_, _, err := lone.Want(http.StatusCreated, "POST", "/v2/app/blobs/uploads/?digest="+d.String(), content)
			c.Must(err)
		}
		time.Sleep(time.Minute)

		// Removing the other replicas simulates a partition that began just before they were made.
		stranded := img.AnyBlob()
		for _, x := range c.Others(lone) {
			c.Net.Cut(lone.Name, x.Name)
			c.Must(os.Remove(x.BlobPath(stranded)))
		}

		if err := leader.PushManifests(img); !strings.Contains(fmt.Sprint(err), "BLOB_UNKNOWN") {
			t.Errorf("the push of the manifest = %v, want an unknown blob", err)
		}
		c.Must(leader.Push(img))
		c.Net.Heal()
	})
}

package promises

import (
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"pier/api/client"
	"pier/test/kit/bubble"
	"pier/test/kit/harness"
	"pier/test/kit/ociclient"
)

// breakUploads makes each upload to a node's disk fail, until the returned function is called.
func breakUploads(c *harness.Cluster, x *harness.Node) (mend func()) {
	uploads := filepath.Join(x.Dir, "uploads")
	// This may take several attempts, because the disk probe recreates the directory.
	c.Eventually("a file replaces the uploads directory", func() bool {
		return os.RemoveAll(uploads) == nil && os.WriteFile(uploads, nil, 0o600) == nil
	})
	time.Sleep(time.Minute)
	return func() { c.Must(os.Remove(uploads)) }
}

// awaitExitAndRestart waits until a node exits after Disk.Fail, which it does once its disk probes succeed again. It
// then starts the node again, as `pier serve` does.
func awaitExitAndRestart(c *harness.Cluster, x *harness.Node) {
	c.Within(3*time.Minute, "the node exits in order to restart", x.Ended)
	x.Start()
	c.WaitReady()
}

// The disk probe notices that blobs can't be written before any client does. Other nodes then handle the uploads.
func TestProbeFindsADiskFault(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c, old := harness.StartWithImage(t, 3)
		x := c.Nodes[1]
		mend := breakUploads(c, x)
		harness.WantFault(c, x, "not a directory")
		img := harness.NewImage("team/app", "2", 1000)
		for d, data := range img.Blobs {
			c.Must(x.PushBlob(img.Repo, d, data))
		}
		c.Must(c.Nodes[0].Push(img))
		c.Must(x.Pull(img))
		mend()
		c.WaitReady()
		c.Whole(old, img)
	})
}

// A single-node registry whose disk has become read-only must refuse pushes, but keep serving pulls.
func TestNodeWithAReadOnlyDiskStillServesPulls(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c, img := harness.StartWithImage(t, 1)
		x := c.Nodes[0]
		x.Node.Disk().Fail(syscall.EROFS)
		if err := x.Push(harness.NewImage("team/app", "2", 1000)); err == nil ||
			!strings.Contains(err.Error(), "refuses writes") {
			t.Errorf("push to a read-only disk = %v, want an error that says the disk refuses writes", err)
		}
		for range 3 {
			_, _, err := x.Want(http.StatusOK, "GET", "/v2/team/app/manifests/1", nil)
			c.Must(errors.Join(err, x.PullDigests(img)))
			time.Sleep(10 * time.Second)
		}
		harness.WantFault(c, x, "read-only file system")
		awaitExitAndRestart(c, x)
	})
}

// A node that can't follow the log lets the leader answer, so it neither serves an old tag nor misses a new image.
func TestNodeThatLagsServesCurrentTags(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c, _ := harness.StartWithImage(t, 3)
		x := c.Leader()
		x.Node.Disk().Fail(syscall.EIO)
		moved := harness.NewImage("team/app", "1", 3<<20)
		c.Must(c.Others(x)[0].PushPatiently(moved))
		c.Must(x.Pull(moved))
		for _, path := range []string{"manifests/1", "tags/list", "blobs/" + moved.AnyBlob().String()} {
			_, resp, err := x.Want(http.StatusOK, "HEAD", "/v2/team/app/"+path, nil)
			if err != nil || resp.Header.Get("Warning") != "" || strings.Contains(resp.Header.Get("Cache-Control"), "public") {
				t.Errorf("HEAD %s = %v, %v, want status 200 without a warning or public caching", path, resp, err)
			}
		}
		// Turn on access control through a healthy node. The node with the failed disk can't apply that change, but must
		// still not serve the newer image to anonymous clients.
		_, err := client.AddUser.Do(t.Context(), c.Others(x)[0].Control(),
			client.UserRequest{Name: "root", Password: "long-password"})
		c.Must(err)
		_, _, err = x.Want(http.StatusUnauthorized, "GET", "/v2/team/app/manifests/1", nil)
		c.Must(err)
		_, err = client.AddGrant.Do(t.Context(), c.Others(x)[0].Control(),
			client.Grant{Subject: "anonymous", Right: "pull", Pattern: "team/*"})
		c.Must(errors.Join(err, x.Pull(moved)))

		_, _, err = x.As(ociclient.Basic("root", "long-password")).Want(http.StatusOK, "GET", "/v2/_catalog", nil)
		c.Must(err)
		if s, err := client.GetStatus.Do(t.Context(), x.Control(), client.None{}); err != nil || !s.Quorum {
			t.Errorf("status on the lagging node = %+v, %v, want a quorum", s, err)
		}
		found, err := client.Diagnose.Do(t.Context(), x.Control(), client.None{})
		if advice := fmt.Sprint(found); err != nil || strings.Contains(advice, "that are down") {
			t.Errorf("the doctor's findings = %s, %v, want none that say other nodes are down", advice, err)
		}
		awaitExitAndRestart(c, x)
	})
}

// If a power cut has lost a layer, the manifest is refused at once. The client then sends the layer again.
func TestManifestIsRefusedIfItsLayerWasLost(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := harness.Start(t, 1)
		x, img := c.Nodes[0], harness.NewImage("team/app", "1", 1000)
		for d, data := range img.Blobs {
			c.Must(x.PushBlob(img.Repo, d, data))
		}

		x.Stop()
		// A file system without a journal may keep the blob's file, but lose its content and its hard link in unsynced/.
		lost := img.AnyBlob()
		c.Must(os.WriteFile(x.BlobPath(lost), make([]byte, len(img.Blobs[lost])), 0o600))
		c.Must(os.RemoveAll(filepath.Join(x.Dir, "unsynced")))
		x.Start()
		c.WaitReady()

		body, _, err := x.Want(http.StatusBadRequest, "PUT", "/v2/team/app/manifests/1", img.Manifest,
			"Content-Type", "application/vnd.oci.image.manifest.v1+json")
		if err != nil || !strings.Contains(string(body), "MANIFEST_BLOB_UNKNOWN") {
			t.Errorf("pushing the manifest of a lost layer = %s, %v, want MANIFEST_BLOB_UNKNOWN", body, err)
		}

		c.Must(x.Push(img))
	})
}

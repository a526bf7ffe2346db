//go:build e2e

package disks

import (
	"errors"
	"fmt"
	"net/http"
	"strings"
	"testing"

	"pier/images/mirror"
	"pier/images/propose"
	"pier/internal/egress"
	"pier/test/kit/bubble"
	"pier/test/kit/harness"
	"pier/test/kit/upstream"
)

// Clients pull twice as much as the disk holds. The pull-through cache evicts mirrored images to free space, but keeps
// pushed images and those that the upstream has deleted.
func TestFullDiskEvictsMirroredImages(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := harness.StartOnDisks(t, 1, 96<<20, 16<<20, harness.Options{})
		x, hub := c.Nodes[0], &upstream.Registry{}
		listener, err := c.Net.Of("hub").Listen(c.Net.Address())
		c.Must(err)
		server := &http.Server{Handler: hub}
		go func() { _ = server.Serve(listener) }()
		defer func() { _ = server.Close() }()
		u := mirror.NewUpstream("http://" + listener.Addr().String())
		u.As, u.Network = "hub", egress.Loopback
		c.Must(x.Mirror().Put(t.Context(), propose.Internal("test"), u))
		pushed := harness.NewImage("team/app", "1", 8<<20)
		c.Must(x.Push(pushed))

		var all []harness.Image
		for i := range 24 {
			img := harness.NewImage("hub/app", fmt.Sprint(i), 8<<20)
			hub.Put("app", img.Tag, img.Manifest, img.Blobs)
			c.Must(x.Pull(img))
			if all = append(all, img); i == 0 {
				hub.Delete("app", img.Digest.String())
			}
		}
		c.Must(errors.Join(x.PullDigests(all[0]), x.Pull(pushed)))

		// Like Docker, fetch an evicted image's config first. Making space for the layer must not evict the config.
		for d, data := range all[1].Blobs {
			if len(data) < 1<<20 {
				_, _, err := x.Want(http.StatusOK, http.MethodGet, "/v2/hub/app/blobs/"+d.String(), nil)
				c.Must(err)
			}
		}
		c.Must(x.Pull(all[1]))

		huge := harness.NewImage("hub/app", "huge", 70<<20)
		hub.Put("app", huge.Tag, huge.Manifest, huge.Blobs)
		if err := x.Pull(huge); err == nil || !strings.Contains(err.Error(), "full") {
			t.Errorf("pull of a layer that fits only on an empty disk: error = %v, want it to say that the disk is full", err)
		}
		hub.Fail(upstream.Status(http.StatusBadGateway))
		// Check that the failed pull of the huge layer hasn't evicted the image that was cached before it.
		c.Must(x.PullDigests(all[1]))
	})
}

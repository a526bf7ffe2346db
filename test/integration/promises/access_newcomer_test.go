package promises

import (
	"sync"
	"testing"

	"pier/internal/oci"
	"pier/test/kit/bubble"
	"pier/test/kit/image"
	"pier/test/kit/tier"
)

// A node with an empty disk joins a cluster with users. While it starts, it never behaves like an open registry:
// it refuses to push or delete without a login.
func TestNewNodeRequiresAuthenticationWhileItJoins(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		g := startSecured(t)
		fresh := g.Follower()
		fresh.Kill()
		fresh.Wipe()
		fresh.Start()

		index := image.Index{}.Build().Body
		requests := []struct {
			method, path string
			body         []byte
		}{
			{"DELETE", "/v2/team/app/manifests/1", nil}, {"DELETE", "/v2/team/app/manifests/" + g.img.Digest.String(), nil},
			{"PUT", "/v2/strange/app/manifests/1", index}, {"POST", "/v2/strange/app/blobs/uploads/", nil},
		}

		var strangers sync.WaitGroup
		for _, r := range requests {
			strangers.Go(func() {
				for joined := false; !joined; {
					select {
					case <-fresh.Ready():
						joined = true // The loop ends after one more request.
					default:
					}

					resp, body, err := fresh.Do(r.method, r.path, r.body, "Content-Type", oci.TypeOCIIndex)
					if err == nil && resp.StatusCode < 400 {
						t.Errorf("anonymous %s %s = %s %s, want a refusal", r.method, r.path, resp.Status, body)
						return
					}
				}
			})
		}
		strangers.Wait()

		g.Must(g.Nodes[0].As(g.root.basic()).PullPatiently(g.img))
		if known, _, err := g.Leader().State().Repositories("", "", 10); err != nil || len(known) != 1 {
			t.Errorf("repositories = %v, %v, want only team/app", known, err)
		}
	})
}

package images_test

import (
	"context"
	"testing"
	"time"

	"pier/api/client"
	"pier/images"
	"pier/images/propose"
	"pier/internal/oci"
	"pier/test/kit/bubble"
	"pier/test/kit/harness"
)

// A pull by digest renews the lease of a replaced image. A node without a quorum must not keep the client waiting for
// that renewal, which can't succeed.
func TestPullWithoutQuorumDoesNotWaitToRenewAnImage(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c, old := harness.StartWithImage(t, 3)
		last, repo := c.Nodes[0], oci.Repo(old.Repo)
		c.Must(last.Push(harness.NewImage(old.Repo, old.Tag, 10)))

		for hour, isDue := uint32(1), false; !isDue; hour++ {
			c.Must(last.BeginHour(t.Context(), hour))

			var err error
			isDue, err = last.State().EndsSoon(repo, old.Digest, false)
			c.Must(err)
			if hour > 1000 {
				t.Fatal("the replaced image never needs a renewal")
			}
		}

		for _, x := range c.Nodes[1:] {
			x.Kill()
		}
		time.Sleep(time.Minute)
		c.Must(client.ServeStale.Run(t.Context(), last.Control(), client.ServeStaleRequest{}))

		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()

		byDigest := images.Reference{Repo: repo, Digest: old.Digest}
		_, err := last.Images().Manifests.Resolve(ctx, propose.Internal("a test"), byDigest)
		if err != nil || ctx.Err() != nil {
			t.Errorf("resolving the digest = %v, and its context has ended with %v, want nil and nil", err, ctx.Err())
		}

		for _, x := range c.Nodes[1:] {
			x.Start()
		}
		c.WaitReady()
	})
}

package images_test

import (
	"bytes"
	"context"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"

	"pier/images"
	"pier/images/propose"
	"pier/test/kit/apitest"
	"pier/test/kit/bubble"
	"pier/test/kit/harness"
	"pier/test/kit/tier"
)

func TestMountedBlobOutlivesItsSource(t *testing.T) {
	withRegistry(t, func(ctx context.Context, r registry) {
		content := apitest.RandomBytes(100)
		d := digest.FromBytes(content)

		upload := r.Begin(r.Nodes[0], "source", "")
		r.Want(r.Do("PATCH", upload, content[:60]), 202, "")
		r.Want(r.Do("PUT", upload+"?digest="+d.String(), content[60:]), 201, "")

		r.Must(nil, r.all.Blobs.Mount(ctx, r.caller, "app", "source", d))
		r.Must(nil, r.all.Blobs.Delete(ctx, r.caller, "source", d))

		_, err := r.all.Blobs.Confirm(ctx, r.caller, "source", d)
		r.expectEqual(images.IsUnknown(err), true)
		r.Must(r.all.Blobs.Confirm(ctx, r.caller, "app", d))
		r.WantBlob(r.Nodes[0], "app", content, d)
	})
}

// Docker checks for each blob before and after uploading it. These checks, blob mounts and the manifest push must not
// force a commit of the state file.
func TestPushForcesNoCommit(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c, ctx, caller := harness.Start(t, 1), t.Context(), propose.Internal("a test")
		node := c.Nodes[0]
		blobs := node.Images().Blobs

		base := harness.NewImage("base", "1", 100)
		c.Must(push(ctx, node.Images(), caller, base))
		c.Quiesce()
		state := node.State() // Each call of State commits the pending changes to the state file.
		committed := state.AppliedIndex()

		c.Must(blobs.Mount(ctx, caller, "app", "base", base.AnyBlob()))

		img := harness.NewImage("app", "1", 100, 200, 300)
		for d, content := range img.Blobs {
			if _, err := blobs.Confirm(ctx, caller, "app", d); !images.IsUnknown(err) {
				t.Fatalf("Confirm before the upload = %v, want an unknown blob", err)
			}
			c.Must(blobs.Put(ctx, caller, "app", d, bytes.NewReader(content)))
			if blob, err := blobs.Confirm(ctx, caller, "app", d); err != nil || blob.Size != int64(len(content)) {
				t.Fatalf("Confirm after the upload = %+v, %v, want a blob of %d bytes", blob, err, len(content))
			}
		}

		_, err := node.Images().Manifests.Put(ctx, caller, reference(img), images.Push{Body: img.Manifest})
		c.Must(err)
		if now := state.AppliedIndex(); now != committed {
			t.Errorf("the push has forced the commit of entries %d to %d, want no commit", committed+1, now)
		}
		c.Must(pull(ctx, node.Images(), caller, img))
	})
}

// A blob must be visible on every node as soon as its upload or mount returns, even on a node whose log lags behind.
func TestUploadedBlobIsVisibleOnOtherNodesAtOnce(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		c, ctx, caller := harness.Start(t, 3), t.Context(), propose.Internal("a test")
		leader, far := c.Leader(), c.Follower()
		c.Net.RoundTrip(leader.Name, far.Name, 10*time.Millisecond)

		for d, content := range harness.NewImage("app", "1", 100, 200, 300).Blobs {
			c.Must(leader.Images().Blobs.Put(ctx, caller, "app", d, bytes.NewReader(content)))
			_, err := far.Images().Blobs.Confirm(ctx, caller, "app", d)
			c.Must(err)

			c.Must(leader.Images().Blobs.Mount(ctx, caller, "other", "app", d))
			_, err = far.Images().Blobs.Confirm(ctx, caller, "other", d)
			c.Must(err)
		}
	})
}

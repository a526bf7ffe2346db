package images_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"

	"pier/api/client"
	"pier/blobsync"
	"pier/fsm"
	"pier/images"
	"pier/images/propose"
	"pier/internal/model"
	"pier/internal/oci"
	"pier/test/kit/bubble"
	"pier/test/kit/harness"
	"pier/test/kit/tier"
)

// push stores an image as a client would: first the blobs, then the manifest.
func push(ctx context.Context, to *images.Images, who propose.Caller, img harness.Image) error {
	repo := oci.Repo(img.Repo)
	for d, content := range img.Blobs {
		if err := to.Blobs.Put(ctx, who, repo, d, bytes.NewReader(content)); err != nil {
			return err
		}
	}
	_, err := to.Manifests.Put(ctx, who, reference(img), images.Push{Body: img.Manifest})
	return err
}

// pull returns an error unless the image's tag leads to its manifest and its blobs.
func pull(ctx context.Context, from *images.Images, who propose.Caller, img harness.Image) error {
	ref := reference(img)
	found, err := from.Manifests.Resolve(ctx, who, ref)
	if err != nil {
		return err
	}

	if body, err := from.Manifests.Read(ctx, who, ref.Repo, found.Digest); err != nil || !bytes.Equal(body, img.Manifest) {
		return fmt.Errorf("the manifest is %q: %w", body, err)
	}

	for d, want := range img.Blobs {
		blob, err := from.Blobs.Stat(ctx, who, ref.Repo, d)
		if err != nil {
			return err
		}

		r, err := from.Blobs.Open(ctx, blob, blobsync.WantWhole(blob))
		if err != nil {
			return err
		}
		got, err := io.ReadAll(r)
		if err := errors.Join(err, r.Close()); err != nil || !bytes.Equal(got, want) {
			return fmt.Errorf("read %d of the %d bytes of %s: %w", len(got), len(want), d, err)
		}
	}

	return nil
}

func reference(img harness.Image) images.Reference {
	return images.Reference{Repo: oci.Repo(img.Repo), Tag: oci.Tag(img.Tag)}
}

// This test pushes, pulls and deletes an image in a three-node cluster by calling package images directly, without
// HTTP.
func TestPushPullAndDeleteWorkWithoutTheHTTPAPI(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		c, ctx, who := harness.Start(t, 3), t.Context(), propose.Internal("a test")
		img := harness.NewImage("team/app", "1", 100, 2<<20)
		origin := c.Follower()
		c.Must(push(ctx, origin.Images(), who, img))
		origin.Kill() // The image survives, because the push waited for a second replica.
		for _, x := range c.Others(origin) {
			c.Must(pull(ctx, x.Images(), who, img))
		}
		origin.Start()
		c.WaitReady()
		c.Must(pull(ctx, origin.Images(), who, img))
		moves, err := origin.State().History("team/app", "1", 10)
		if err != nil || len(moves) != 1 || moves[0].By != who.Name {
			t.Errorf("the tag's history is %+v, %v, want one entry by the caller who pushed", moves, err)
		}

		c.Must(origin.Images().Manifests.Delete(ctx, who, reference(img)))
		for _, x := range c.Nodes {
			if err := pull(ctx, x.Images(), who, img); !images.IsUnknown(err) {
				t.Errorf("pulling the deleted image from %s = %v, want it to be unknown", x.Name, err)
			}
		}
	})
}

// Without a quorum and on the operator's word, a node resolves known tags from its local state, reports unknown tags as
// unavailable rather than missing, and refuses pushes.
func TestNodeWithoutQuorumServesOnlyKnownTags(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c, img := harness.StartWithImage(t, 3)
		last, ctx, who := c.Nodes[0].Images(), t.Context(), propose.Internal("a test")
		c.Must(pull(ctx, last, who, img))

		for _, x := range c.Nodes[1:] {
			x.Kill()
		}
		time.Sleep(time.Minute)

		if _, err := last.Manifests.Resolve(ctx, who, reference(img)); !errors.Is(err, model.ErrNoQuorum) {
			t.Errorf("resolving a known tag without the operator's word = %v, want ErrNoQuorum", err)
		}

		c.Must(client.ServeStale.Run(ctx, c.Nodes[0].Control(), client.ServeStaleRequest{}))
		if found, err := last.Manifests.Resolve(ctx, who, reference(img)); err != nil || found.Stale == nil {
			t.Errorf("resolving a known tag = %+v, %v, want a result that is marked as stale", found, err)
		}

		other := harness.NewImage(img.Repo, "other", 10)
		if err := pull(ctx, last, who, other); !errors.Is(err, model.ErrUnavailable) {
			t.Errorf("pulling an unknown tag = %v, want ErrUnavailable", err)
		}
		if err := push(ctx, last, who, other); !errors.Is(err, images.ErrNoMajority) {
			t.Errorf("pushing without a quorum = %v, want ErrNoMajority", err)
		}

		for _, x := range c.Nodes[1:] {
			x.Start()
		}
		c.WaitReady()
	})
}

// revoked stands for permissions that were valid when a request began, but have been revoked since.
type revoked struct{ propose.Permissions }

var errRevoked = errors.New("revoked")

func (revoked) Version() (uint64, error) { return 0, nil }
func (revoked) Recheck() error           { return errRevoked }

func TestRevokedCallerChangesNothing(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		x := harness.Start(t, 1).Nodes[0]
		who := propose.Caller{Name: "mallory", Permissions: revoked{propose.Internal("a test").Permissions}}
		if err := push(t.Context(), x.Images(), who, harness.NewImage("a", "1", 10)); !errors.Is(err, errRevoked) {
			t.Errorf("pushing with revoked permissions = %v, want errRevoked", err)
		}
		if counts, err := x.State().Counts(); err != nil || counts != (fsm.Counts{}) {
			t.Errorf("the state's counts after the refused push = %+v, %v, want all zero", counts, err)
		}
	})
}

// The methods that push content can be called without the HTTP layer's parsing, so they must validate their own
// arguments.
func TestPutValidatesDigestsAndAcceptsExtraTags(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c, img := harness.StartWithImage(t, 1)
		x, ctx, who := c.Nodes[0], t.Context(), propose.Internal("a test")
		for _, d := range []digest.Digest{"", "sha256", "md5:1"} {
			_, err := x.Images().Manifests.Put(ctx, who, images.Reference{Repo: "a", Digest: d}, images.Push{})
			for _, err := range []error{err, x.Images().Blobs.Put(ctx, who, "a", d, bytes.NewReader(nil))} {
				if !errors.Is(err, oci.ErrDigestInvalid) {
					t.Errorf("Put with the digest %q = %v, want ErrDigestInvalid", d, err)
				}
			}
		}
		_, err := x.Images().Manifests.Put(ctx, who, reference(img), images.Push{Body: img.Manifest, Tags: []oci.Tag{"more"}})
		c.Must(err)
		img.Tag = "more"
		c.Must(pull(ctx, x.Images(), who, img))
	})
}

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

	"pier/fsm"
	"pier/images"
	"pier/images/propose"
	"pier/internal/model"
	"pier/internal/oci"
	"pier/test/kit/bubble"
	"pier/test/kit/harness"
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

		r, err := from.Blobs.Open(ctx, blob, false)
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

// An image is pushed, pulled and deleted on three nodes without a single request to their API.
func TestPushPullAndDelete(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c, ctx, who := harness.Start(t, 3), t.Context(), propose.Internal("a test")
		img := harness.NewImage("team/app", "1", 100, 2<<20)
		origin := c.Follower()
		c.Must(push(ctx, origin.Images(), who, img))
		origin.Kill() // the push has waited for a second copy
		for _, x := range c.Others(origin) {
			c.Must(pull(ctx, x.Images(), who, img))
		}
		origin.Start()
		c.WaitReady()
		c.Must(pull(ctx, origin.Images(), who, img))
		moves, err := origin.State().History("team/app", "1", 10)
		if err != nil || len(moves) != 1 || moves[0].By != who.Name {
			t.Errorf("the tag's history is %+v, %v", moves, err)
		}

		c.Must(origin.Images().Manifests.Delete(ctx, who, reference(img)))
		for _, x := range c.Nodes {
			if err := pull(ctx, x.Images(), who, img); !images.IsUnknown(err) {
				t.Errorf("%s, after the deletion: %v", x.Name, err)
			}
		}
	})
}

// Without a majority a tag is resolved by the local state, something unknown isn't "not found", and pushes are refused.
func TestWithoutMajority(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c, img := harness.StartWithImage(t, 3)
		last, ctx, who := c.Nodes[0].Images(), t.Context(), propose.Internal("a test")
		c.Must(pull(ctx, last, who, img))

		for _, x := range c.Nodes[1:] {
			x.Kill()
		}
		time.Sleep(time.Minute)

		if found, err := last.Manifests.Resolve(ctx, who, reference(img)); err != nil || found.Stale == nil {
			t.Errorf("a known tag: %+v, %v", found, err)
		}

		other := harness.NewImage(img.Repo, "other", 10)
		if err := pull(ctx, last, who, other); !errors.Is(err, model.ErrUnavailable) {
			t.Errorf("an unknown tag: %v", err)
		}
		if err := push(ctx, last, who, other); !errors.Is(err, images.ErrNoMajority) {
			t.Errorf("a push: %v", err)
		}

		for _, x := range c.Nodes[1:] {
			x.Start()
		}
		c.WaitReady()
	})
}

// revoked are rights that older permissions have given, and the current ones don't.
type revoked struct{ propose.Permissions }

var errRevoked = errors.New("revoked")

func (revoked) Version() (uint64, error) { return 0, nil }
func (revoked) Recheck() error           { return errRevoked }

func TestRevokedCallerChangesNothing(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		x := harness.Start(t, 1).Nodes[0]
		who := propose.Caller{Name: "mallory", Permissions: revoked{propose.Internal("a test").Permissions}}
		if err := push(t.Context(), x.Images(), who, harness.NewImage("a", "1", 10)); !errors.Is(err, errRevoked) {
			t.Errorf("got %v", err)
		}
		if counts, err := x.State().Counts(); err != nil || counts != (fsm.Counts{}) {
			t.Errorf("the state has %+v, %v", counts, err)
		}
	})
}

// No parser stands between these calls and their callers.
func TestArguments(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c, img := harness.StartWithImage(t, 1)
		x, ctx, who := c.Nodes[0], t.Context(), propose.Internal("a test")
		for _, d := range []digest.Digest{"", "sha256", "md5:1"} {
			_, err := x.Images().Manifests.Put(ctx, who, images.Reference{Repo: "a", Digest: d}, images.Push{})
			for _, err := range []error{err, x.Images().Blobs.Put(ctx, who, "a", d, bytes.NewReader(nil))} {
				if !errors.Is(err, oci.ErrDigestInvalid) {
					t.Errorf("the digest %q: %v", d, err)
				}
			}
		}
		_, err := x.Images().Manifests.Put(ctx, who, reference(img), images.Push{Body: img.Manifest, Tags: []oci.Tag{"more"}})
		c.Must(err)
		img.Tag = "more"
		c.Must(pull(ctx, x.Images(), who, img))
	})
}

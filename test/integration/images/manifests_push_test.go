package images_test

import (
	"bytes"
	"context"
	"errors"
	"testing"

	"github.com/opencontainers/go-digest"

	"pier/fsm"
	"pier/images"
	"pier/test/kit/image"
)

var latest = images.Reference{Repo: "app", Tag: "latest"}

func TestManifestNeedsItsBlobsInItsOwnRepository(t *testing.T) {
	withStandalone(t, func(_ context.Context, s standalone) {
		manifest := s.upload("other")

		err := s.put(latest, manifest)
		if _, isMissing := errors.AsType[*fsm.MissingError](err); !isMissing {
			t.Errorf("pushing a manifest without its blobs = %v, want an error about the missing configuration", err)
		}

		s.must(s.put(images.Reference{Repo: "other", Tag: "latest"}, manifest))
	})
}

func TestManifestMustMatchTheDigestOfItsReference(t *testing.T) {
	withStandalone(t, func(_ context.Context, s standalone) {
		manifest := s.upload("app")

		err := s.put(images.Reference{Repo: "app", Digest: digest.FromString("something else")}, manifest)
		if mismatch, ok := errors.AsType[*images.DigestError](err); !ok || mismatch.Actual != manifest.Digest {
			t.Errorf("pushing under a wrong digest = %v, want an error that names the digest %s", err, manifest.Digest)
		}
	})
}

func TestFailedPreconditionLeavesTheTagAlone(t *testing.T) {
	withStandalone(t, func(ctx context.Context, s standalone) {
		first := s.upload("app")
		s.must(s.put(latest, first))

		isAbsent := func(current digest.Digest) bool { return current == "" }
		_, err := s.Manifests.Put(ctx, s.caller, latest, images.Push{Body: s.upload("app").Body, If: isAbsent})
		if !errors.Is(err, fsm.ErrConditionFailed) {
			t.Errorf("a conditional push to an existing tag = %v, want a failed precondition", err)
		}

		found, err := s.Manifests.Resolve(ctx, s.caller, latest)
		if err != nil || found.Digest != first.Digest {
			t.Errorf("the tag points at %s (%v), want %s", found.Digest, err, first.Digest)
		}
	})
}

func TestLogRefusesBlobsThatBypassTheGate(t *testing.T) {
	withStandalone(t, func(ctx context.Context, s standalone) {
		link := fsm.LinkBlob{Repo: "app", Digest: digest.FromString("x"), Size: 1}

		if _, err := s.Log.Propose(ctx, s.caller, link); err == nil {
			t.Error("proposing a blob link directly to the log succeeded, want an error because it bypasses the Gate")
		}

		_, err := s.Gate.ProposeContent(ctx, s.caller, link)
		s.must(err)
	})
}

// A blob is deleted and collected after a push has counted its replicas, and is uploaded again before the manifest is
// committed. The counted file is gone, so only a new count can tell whether the image could be pulled.
func TestPushCountsAgainIfItsBlobWasReplaced(t *testing.T) {
	withStandalone(t, func(ctx context.Context, s standalone) {
		config := image.RandomConfig()
		manifest := image.Manifest{Config: config.Descriptor}.Build()

		upload := func() {
			s.must(s.Blobs.Put(ctx, s.caller, "app", config.Digest, bytes.NewReader(config.Body)))
		}
		deleteAndCollect := func() {
			_, err := s.node.Propose(ctx, fsm.DeleteBlob{Repo: "app", Digest: config.Digest})
			s.must(err)
			_, err = s.sync.Collect(ctx)
			s.must(err)
		}

		// The second upload went to a node that has been lost since.
		upload()
		s.node.beforeNext = func() {
			deleteAndCollect()
			link := fsm.LinkBlob{Repo: "app", Digest: config.Digest, Size: config.Size, Origin: "lost"}
			_, err := s.node.Propose(ctx, link)
			s.must(err)
		}

		err := s.put(latest, manifest)
		if _, isMissing := errors.AsType[*images.MissingLayersError](err); !isMissing {
			t.Errorf("a push whose counted replica was collected = %v, want an error about the missing layer", err)
		}

		// If the second upload has its replicas, the client notices nothing.
		upload()
		s.node.beforeNext = func() {
			deleteAndCollect()
			upload()
		}

		if err := s.put(latest, manifest); err != nil {
			t.Errorf("a push whose blob was uploaded again = %v, want success", err)
		}
	})
}

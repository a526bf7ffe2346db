package fsm

import (
	"context"
	"errors"
	"path/filepath"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"

	"pier/internal/oci"
	"pier/test/kit/bubble"
)

func TestPendingBlobsNeedNoCommit(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		s := open(t, filepath.Join(t.TempDir(), "s"))
		configure(s)
		s.commitQueued.Store(true) // The timer commits nothing.

		d := blobDigest(0)
		log := entries(t, LinkBlob{Repo: "a", Digest: d, Size: 1}, MountBlob{Repo: "b", From: "a", Digest: d},
			LinkBlob{Repo: "refused", Digest: d, Size: 2}, DeleteBlob{Repo: "b", Digest: d})

		ctx, cancel := context.WithTimeout(AcceptPending(t.Context()), time.Minute)
		defer cancel()
		time.AfterFunc(time.Second, func() { s.ApplyBatch(log[:3]) })
		if err := s.WaitApplied(ctx, 4); err != nil || s.AppliedIndex() != 1 {
			t.Fatalf("the state is committed up to entry %d: %v", s.AppliedIndex(), err)
		}

		for repo, want := range map[oci.Repo]int{"a": 1, "b": 1, "refused": 0} {
			if pending, index := s.PendingBlobs(repo); len(pending) != want || index != 4 {
				t.Errorf("%s has %v up to entry %d", repo, pending, index)
			}
		}

		references := func(size int64) (References, error) {
			return s.References("b", oci.Parsed{Blobs: []oci.Descriptor{{Digest: d, Size: size}}, Needs: []digest.Digest{d}})
		}
		found, err := references(1)
		if err != nil || len(found.Blobs) != 1 || found.Blobs[0].Since != 2 || found.Index != 4 {
			t.Errorf("the references are %+v: %v", found, err)
		}
		if _, err := references(2); err == nil {
			t.Error("a descriptor with the wrong size was accepted")
		}

		s.ApplyBatch(log[3:])
		_, err = references(1)
		if _, isMissing := errors.AsType[*MissingError](err); !isMissing {
			t.Errorf("after the deletion: %v", err)
		}
	})
}

// A reader that accepts pending blobs must still see all changes to permissions.
func TestOnlyPushesArePending(t *testing.T) {
	s := open(t, filepath.Join(t.TempDir(), "s"))
	configure(s)
	s.commitQueued.Store(true)

	s.ApplyBatch(entries(t, SetSetting{Key: "k", Value: "v"}, LinkBlob{Repo: "a", Digest: blobDigest(0), Size: 1}))
	if pending, index := s.PendingBlobs("a"); len(pending) != 0 || index != 3 || s.AppliedIndex() != 3 {
		t.Errorf("%v is pending up to entry %d, and entry %d is committed", pending, index, s.AppliedIndex())
	}
}

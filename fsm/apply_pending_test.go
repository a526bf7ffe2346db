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

func TestPendingBlobsAreVisibleBeforeTheCommit(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		s := open(t, filepath.Join(t.TempDir(), "s"))
		configure(s)
		s.commitQueued.Store(true) // This keeps the timer from committing the transaction.

		d := blobDigest(0)
		log := entries(t, LinkBlob{Repo: "a", Digest: d, Size: 1}, MountBlob{Repo: "b", From: "a", Digest: d},
			LinkBlob{Repo: "refused", Digest: d, Size: 2}, DeleteBlob{Repo: "b", Digest: d})

		ctx, cancel := context.WithTimeout(AcceptPending(t.Context()), time.Minute)
		defer cancel()
		time.AfterFunc(time.Second, func() { s.ApplyBatch(log[:3]) })
		if err := s.WaitApplied(ctx, 4); err != nil || s.AppliedIndex() != 1 {
			t.Fatalf("after WaitApplied: committed index %d, error %v; want index 1 and no error", s.AppliedIndex(), err)
		}

		for repo, want := range map[oci.Repo]int{"a": 1, "b": 1, "refused": 0} {
			if pending, index := s.PendingBlobs(repo); len(pending) != want || index != 4 {
				t.Errorf("pending blobs of %s = %v up to entry %d, want %d blobs up to entry 4", repo, pending, index, want)
			}
		}

		references := func(size int64) (References, error) {
			return s.References("b", oci.Parsed{Blobs: []oci.Descriptor{{Digest: d, Size: size}}, Needs: []digest.Digest{d}})
		}
		found, err := references(1)
		if err != nil || len(found.Blobs) != 1 || found.Blobs[0].Since != 2 || found.Index != 4 {
			t.Errorf("References = %+v, %v; want one blob from entry 2, read at entry 4", found, err)
		}
		if _, err := references(2); err == nil {
			t.Error("References accepted a descriptor with the wrong size, want an error")
		}

		s.ApplyBatch(log[3:])
		_, err = references(1)
		if _, isMissing := errors.AsType[*MissingError](err); !isMissing {
			t.Errorf("References after deleting the blob = %v, want a MissingError", err)
		}
	})
}

// A batch that contains any command other than a push is committed at once. Otherwise a reader that doesn't wait for
// the commit could miss a change to permissions.
func TestBatchWithANonPushCommandIsCommittedAtOnce(t *testing.T) {
	s := open(t, filepath.Join(t.TempDir(), "s"))
	configure(s)
	s.commitQueued.Store(true)

	s.ApplyBatch(entries(t, SetSetting{Key: "k", Value: "v"}, LinkBlob{Repo: "a", Digest: blobDigest(0), Size: 1}))
	if pending, index := s.PendingBlobs("a"); len(pending) != 0 || index != 3 || s.AppliedIndex() != 3 {
		t.Errorf("pending blobs = %v up to entry %d, committed index = %d; want no blobs, and 3 for both indexes",
			pending, index, s.AppliedIndex())
	}
}

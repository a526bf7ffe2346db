package fsm

import (
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"testing"

	"github.com/opencontainers/go-digest"
	bolt "go.etcd.io/bbolt"

	"pier/internal/oci"
)

// Copies that a push has counted may be gone if the blob was deleted meanwhile, also if somebody uploaded it again.
func TestReplacedBlobsAreCountedAgain(t *testing.T) {
	s := open(t, filepath.Join(t.TempDir(), "s"))
	for i, deleted := range []bool{false, true} {
		blob := LinkBlob{Repo: "a", Digest: blobDigest(i), Size: 1}
		must(t, s, blob)
		put := image("a", []digest.Digest{blob.Digest}, "", "x")
		put.Counted = s.AppliedIndex()

		if deleted {
			must(t, s, DeleteBlob{Repo: "a", Digest: blob.Digest})
		}
		must(t, s, blob)
		if _, err := do(t, s, put); errors.Is(err, ErrBlobReplaced) != deleted {
			t.Errorf("uploaded again, deleted before: %t: %v", deleted, err)
		}

		put.Counted = s.AppliedIndex()
		must(t, s, put)
	}

	// Others may upload a manifest's bytes as a blob, and that holds up no index.
	listed := image("a", []digest.Digest{blobDigest(0)}, "", "x")
	body := fmt.Appendf(nil, `{"schemaVersion":2,"manifests":[{"mediaType":%q,"digest":%q,"size":%d}]}`,
		oci.TypeOCIManifest, listed.Digest, len(listed.Body))
	index := PutManifest{
		Repo: "a", Digest: digest.FromBytes(body), MediaType: oci.TypeOCIIndex, Body: body, Counted: s.AppliedIndex(),
	}

	must(t, s, LinkBlob{Repo: "b", Digest: listed.Digest, Size: int64(len(listed.Body))})
	must(t, s, index)
}

// Somebody may have made a million repositories before a policy for all of them is set.
func TestUsageHoldsNoRepositories(t *testing.T) {
	s := open(t, filepath.Join(t.TempDir(), "s"))
	for i := range 20 {
		must(t, s, LinkBlob{Repo: oci.Repo(string(rune('a' + i))), Digest: blobDigest(i), Size: 1})
	}
	undone := errors.New("undone")
	err := s.db.Update(func(tx *bolt.Tx) error {
		c := newChange(tx)
		if used := c.recountUsage(Policy{Pattern: "**"}); used != 20*(1+EntrySize) || len(c.repos) > 0 {
			t.Errorf("20 repositories have %d bytes, and %d of them are held", used, len(c.repos))
		}
		return undone
	})
	if !errors.Is(err, undone) {
		t.Error(err)
	}
}

// A blob is needed if any repository has a manifest that names it, also a deleted one.
func TestNeeded(t *testing.T) {
	s := open(t, filepath.Join(t.TempDir(), "s"))

	tagged := image("a", []digest.Digest{blobDigest(0)}, "", "t")
	deleted := image("a", []digest.Digest{blobDigest(1)}, "", "gone")
	removed := image("b", []digest.Digest{blobDigest(2)}, "", "t")

	for i, r := range []oci.Repo{"a", "a", "b", "a"} {
		must(t, s, LinkBlob{Repo: r, Digest: blobDigest(i), Size: 1})
	}
	for _, put := range []PutManifest{tagged, deleted, removed} {
		must(t, s, put)
	}
	must(t, s, DeleteManifest{Repo: "a", Digest: deleted.Digest})
	must(t, s, DeleteRepository{Repo: "b"})

	check := func(when string, blobs ...int) {
		t.Helper()
		for i := range 5 {
			got, err := s.Needed([]digest.Digest{blobDigest(i)})
			if err != nil || len(got) > 0 != slices.Contains(blobs, i) {
				t.Errorf("%s, blob %d: %v, %v", when, i, got, err)
			}
		}
	}

	check("after the pushes", 0, 1, 2)

	passHours(t, s, uploadLease)
	for i := range 3 { // a client pushes them again, and no manifest
		must(t, s, LinkBlob{Repo: "c", Digest: blobDigest(i), Size: 1})
	}
	check("after a day", 0, 1, 2)

	must(t, s, firstBatch(Sweep{Before: s.AppliedIndex() + 1}))
	check("when the trash is empty", 0)
}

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

// If a blob is deleted after a push has counted its replicas, they may be gone. The push has to count them again, even
// if the blob has been uploaded again since.
func TestPushIsRefusedIfItsBlobWasDeletedAndUploadedAgain(t *testing.T) {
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
			t.Errorf("push after a second upload (blob deleted in between: %t) = %v, want ErrBlobReplaced only if deleted",
				deleted, err)
		}

		put.Counted = s.AppliedIndex()
		must(t, s, put)
	}

	// Uploading a manifest's bytes as a blob must not block the push of an index that lists the manifest.
	listed := image("a", []digest.Digest{blobDigest(0)}, "", "x")
	body := fmt.Appendf(nil, `{"schemaVersion":2,"manifests":[{"mediaType":%q,"digest":%q,"size":%d}]}`,
		oci.TypeOCIManifest, listed.Digest, len(listed.Body))
	index := PutManifest{
		Repo: "a", Digest: digest.FromBytes(body), MediaType: oci.TypeOCIIndex, Body: body, Counted: s.AppliedIndex(),
	}

	must(t, s, LinkBlob{Repo: "b", Digest: listed.Digest, Size: int64(len(listed.Body))})
	must(t, s, index)
}

// Recounting a policy's usage must not keep the repositories in memory, because there may be a million of them.
func TestRecountingUsageCachesNoRepositories(t *testing.T) {
	s := open(t, filepath.Join(t.TempDir(), "s"))
	for i := range 20 {
		must(t, s, LinkBlob{Repo: oci.Repo(string(rune('a' + i))), Digest: blobDigest(i), Size: 1})
	}
	undone := errors.New("undone")
	err := s.db.Update(func(tx *bolt.Tx) error {
		c := newChange(tx)
		if used := c.recountUsage(Policy{Pattern: "**"}); used != 20*(1+EntrySize) || len(c.repos) > 0 {
			t.Errorf("the recount found %d bytes and cached %d repositories, want %d bytes and none cached",
				used, len(c.repos), 20*(1+EntrySize))
		}
		return undone
	})
	if !errors.Is(err, undone) {
		t.Errorf("Update = %v, want the error that rolls it back", err)
	}
}

// A blob is needed if a manifest in any repository references it, even a manifest in the trash.
func TestBlobIsNeededWhileAManifestReferencesIt(t *testing.T) {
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
				t.Errorf("%s: Needed(blob %d) = %v, %v; want exactly the blobs %v to be needed", when, i, got, err, blobs)
			}
		}
	}

	check("after the pushes", 0, 1, 2)

	passHours(t, s, uploadLease)
	for i := range 3 { // A client uploads the blobs again, but pushes no manifest.
		must(t, s, LinkBlob{Repo: "c", Digest: blobDigest(i), Size: 1})
	}
	check("after a day", 0, 1, 2)

	must(t, s, firstBatch(Sweep{Before: s.AppliedIndex() + 1}))
	check("when the trash is empty", 0)
}

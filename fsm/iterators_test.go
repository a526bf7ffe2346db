package fsm

import (
	"errors"
	"fmt"
	"iter"
	"path/filepath"
	"testing"

	"github.com/hashicorp/raft"
	"github.com/opencontainers/go-digest"

	"pier/internal/model"
	"pier/internal/oci"
)

// collect returns the items of an iterator, and fails the test at an error.
func collect[T any](t *testing.T, items iter.Seq2[T, error]) []T {
	t.Helper()

	var all []T
	for item, err := range items {
		if err != nil {
			t.Fatal(err)
		}
		all = append(all, item)
	}

	return all
}

func TestIteratorsCrossPages(t *testing.T) {
	const count = iteratorPage + 2

	s := open(t, filepath.Join(t.TempDir(), "state.db"))
	base := s.AppliedIndex()

	// One batch needs far fewer disk syncs than separate commands would.
	var batch []*raft.Log
	for i := range count {
		for _, cmd := range []Command{
			LinkBlob{Repo: oci.Repo(fmt.Sprintf("team/%04d", i)), Digest: blobDigest(i), Size: 1},
			LinkBlob{Repo: "app", Digest: blobDigest(i), Size: 1},
			image("app", []digest.Digest{blobDigest(i)}, "", oci.Tag(fmt.Sprintf("v%04d", i))),
		} {
			data, err := Encode(CommandID{}, cmd)
			if err != nil {
				t.Fatal(err)
			}
			batch = append(batch, &raft.Log{Index: base + uint64(len(batch)) + 1, Term: 1, Data: data})
		}
	}

	s.ApplyBatch(batch)
	if err := s.WaitApplied(t.Context(), base+uint64(len(batch))); err != nil {
		t.Fatal(err)
	}

	blobs := paginate("", func(after digest.Digest) ([]model.Blob, digest.Digest, error) {
		page, more, err := s.Blobs(after, iteratorPage)
		return page, lastIfMore(page, more).Digest, err
	})

	for name, got := range map[string]int{
		"repositories": len(collect(t, s.AllRepositories("team/", ""))),
		"tags":         len(collect(t, s.AllTags("app", ""))),
		"tags by time": len(collect(t, s.AllTagsByTime("app"))),
		"manifests":    len(collect(t, s.AllManifests("app"))),
		"blobs":        len(collect(t, blobs)),
	} {
		if got != count {
			t.Errorf("got %d %s, want %d", got, name, count)
		}
	}
}

func TestIteratorYieldsItsErrorOnce(t *testing.T) {
	s := open(t, filepath.Join(t.TempDir(), "state.db"))

	var errs []error
	for _, err := range s.AllTags("unknown", "") {
		errs = append(errs, err)
	}

	if len(errs) != 1 || !errors.Is(errs[0], ErrNameUnknown) {
		t.Errorf("errors from the iterator = %v, want ErrNameUnknown once", errs)
	}
}

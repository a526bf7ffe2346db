package fsm

import (
	"errors"
	"math"
	"path/filepath"
	"slices"
	"testing"

	"github.com/opencontainers/go-digest"
)

// Emptying the trash removes a deleted tag but keeps its image, because clients may still pull the image by digest.
func TestEmptyTrashKeepsUntaggedImages(t *testing.T) {
	s := open(t, filepath.Join(t.TempDir(), "s"))
	must(t, s, LinkBlob{Repo: "a", Digest: blobDigest(0), Size: 1})
	pushed := must(t, s, image("a", []digest.Digest{blobDigest(0)}, "", "1")).(PutManifestResult).Digest
	must(t, s, DeleteTags{Repo: "a", Tags: []TagAt{{Tag: "1"}}})
	must(t, s, firstBatch(Sweep{Before: s.AppliedIndex() + 1, Trash: true}))
	if deleted, _, err := s.Trash("a", "", 10); len(deleted) != 0 || err != nil {
		t.Errorf("the trash has %v, %v; want it empty", deleted, err)
	}
	if _, err := s.StatManifest("a", pushed); err != nil {
		t.Error(err)
	}
	must(t, s, firstBatch(Sweep{Before: s.AppliedIndex() + 1}))
	if _, err := s.StatManifest("a", pushed); !errors.Is(err, ErrManifestUnknown) {
		t.Errorf("StatManifest after a full garbage collection = %v, want ErrManifestUnknown", err)
	}
}

// A forced garbage collection must cope with a trash that holds very many repositories.
func TestSweepRemovesManyRepositories(t *testing.T) {
	const repositories = 100
	sweep := Sweep{Before: math.MaxUint64}

	fillTrash := func(level int) *Machine {
		s := openAtLevel(t, filepath.Join(t.TempDir(), "s"), level)
		for range repositories {
			must(t, s, LinkBlob{Repo: "a", Digest: blobDigest(1), Size: 1})
			must(t, s, DeleteRepository{Repo: "a"})
		}
		return s
	}

	if got := must(t, fillTrash(1), sweep).(SweepResult); got.More {
		t.Errorf("result of one sweep at level 1 = %+v, want nothing left", got)
	}

	// Run one sweep batch per repository, because a batch ends at the first deleted repository that it meets.
	s := fillTrash(Level)
	batch := firstBatch(sweep)
	for range repositories {
		batch.From = must(t, s, batch).(SweepBatchResult).Next
	}
	if got := must(t, s, firstBatch(sweep)).(SweepBatchResult).Swept; got != (SweepResult{}) {
		t.Errorf("result after one batch for each repository = %+v, want nothing left", got)
	}
}

// The time that a repository spends in the trash must not count toward the expiry of its images, because nobody can
// pull them meanwhile.
func TestTimeInTheTrashDoesNotExpireARepositorysImages(t *testing.T) {
	t.Parallel()

	for _, days := range []int{7, 10} { // The image's lease would end after the restore (7), or before it (10).
		s := open(t, filepath.Join(t.TempDir(), "s"))
		expireUntagged(t, s)

		untagged := push(t, s, "a", []int{0}, "")
		push(t, s, "a", []int{1}, "", "latest")
		passHours(t, s, 6*24)

		must(t, s, DeleteRepository{Repo: "a"})
		passHours(t, s, days*24)
		must(t, s, RestoreRepository{Repo: "a", As: "a"})
		if _, err := s.StatManifest("a", untagged); err != nil {
			t.Errorf("the untagged image is gone after the restore: %v", err)
		}
		if got := blobs(t, s, "a"); !slices.Equal(got, []int{0, 1}) {
			t.Errorf("the repository has the layers %v, want [0 1]", got)
		}
		if tags, _, err := s.TagsByTime("a", "", 10); err != nil || len(tags) != 1 || tags[0].Unused != 0 {
			t.Errorf("tags after the restore = %+v, %v; want one that has been unused for 0 hours", tags, err)
		}

		passHours(t, s, 5*24) // An image that is pulled only weekly has to survive this long.
		if _, err := s.StatManifest("a", untagged); err != nil {
			t.Errorf("the untagged image is gone five days after the restore: %v", err)
		}

		passHours(t, s, 3*defaultUndo)
		if _, err := s.StatManifest("a", untagged); !errors.Is(err, ErrManifestUnknown) {
			t.Errorf("StatManifest of the long unused image = %v, want ErrManifestUnknown", err)
		}
	}
}

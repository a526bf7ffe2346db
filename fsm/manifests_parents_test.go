package fsm

import (
	"errors"
	"path/filepath"
	"slices"
	"strconv"
	"testing"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"

	"pier/internal/oci"
	testimage "pier/test/kit/image"
)

// putIndex stores a unique index of the given manifests, without a tag.
func putIndex(t *testing.T, s *Machine, note string, entries ...v1.Descriptor) v1.Descriptor {
	t.Helper()

	index := testimage.Index{Manifests: entries, Annotations: testimage.Note(note)}.Build()
	must(t, s, PutManifest{Repo: "a", Digest: index.Digest, MediaType: index.MediaType, Body: index.Body})
	return index.Descriptor
}

func TestListOfIndexesSaysIfItIsCutShort(t *testing.T) {
	s := open(t, filepath.Join(t.TempDir(), "s"))
	platform := putIndex(t, s, "platform")
	putIndex(t, s, "first", platform)
	putIndex(t, s, "outer", putIndex(t, s, "second", platform))

	for limit, want := range map[int]error{1: ErrTooManyIndexes, 2: ErrTooManyIndexes, 4: nil} {
		var last error
		for _, err := range s.indexesWithin("a", platform.Digest, limit) {
			last = err
		}

		if !errors.Is(last, want) {
			t.Errorf("with a limit of %d, the list of three indexes ends with %v, want %v", limit, last, want)
		}
	}
}

// The hourly cleanup asks for the indexes of all images in use, and nested indexes must not multiply that work.
func TestIndexesOfManyManifestsAreReadOnce(t *testing.T) {
	const width = 20
	s := open(t, filepath.Join(t.TempDir(), "s"))
	s.db.NoSync = true

	putLevel := func(name string, entries []v1.Descriptor) (level []v1.Descriptor, digests []digest.Digest) {
		for i := range width {
			level = append(level, putIndex(t, s, name+strconv.Itoa(i), entries...))
			digests = append(digests, level[i].Digest)
		}
		return level, digests
	}

	level, platforms := putLevel("platform", nil)
	level, inner := putLevel("inner", level)
	level, outer := putLevel("outer", level)
	putLevel("too deep", level)

	before := s.db.Stats().TxN
	got, err := s.IndexesOfAny("a", platforms)
	if reads := s.db.Stats().TxN - before; reads > 2*width {
		t.Errorf("the search has taken %d transactions, want one for each platform and each inner index", reads)
	}

	want := slices.Concat(inner, outer)
	slices.Sort(got)
	slices.Sort(want)
	if err != nil || !slices.Equal(got, want) {
		t.Errorf("IndexesOfAny finds %d indexes (error: %v), want the %d of two levels", len(got), err, len(want))
	}
}

func TestContentsOfAnIndexAreCompleteOrTruncated(t *testing.T) {
	s := open(t, filepath.Join(t.TempDir(), "s"))
	platform := putIndex(t, s, "platform")

	deep := platform
	for _, level := range []string{"1", "2", "3", "4"} {
		deep = putIndex(t, s, level, deep)
	}

	contents, err := s.ContentsOf("a", deep.Digest)
	if err != nil || contents.IsTruncated || len(contents.Parts) != 4 || contents.Parts[3].Digest != platform.Digest {
		t.Errorf("the contents of four nested indexes = %+v, %v, want all levels", contents, err)
	}

	must(t, s, setPolicy(Policy{Pattern: "**", SparseIndexes: true}))
	missing := make([]v1.Descriptor, oci.MaxReferences)
	for i := range missing {
		missing[i] = v1.Descriptor{MediaType: oci.TypeOCIManifest, Digest: digest.FromString(strconv.Itoa(i)), Size: 1}
	}

	wide := putIndex(t, s, "wide",
		putIndex(t, s, "a", missing...), putIndex(t, s, "b", missing...), putIndex(t, s, "c", missing...))
	if contents, err := s.ContentsOf("a", wide.Digest); err != nil || !contents.IsTruncated {
		t.Errorf("the contents of three full indexes = %+v, %v, want them truncated", contents, err)
	}
}

package fsm

import (
	"errors"
	"path/filepath"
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

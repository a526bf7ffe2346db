package fsm

import (
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/opencontainers/go-digest"
	bolt "go.etcd.io/bbolt"

	"pier/internal/oci"
)

// index returns an index that lists manifests, all of one type.
func index(repo oci.Repo, mediaType string, list []digest.Digest, tags ...oci.Tag) PutManifest {
	var entries []string
	for _, d := range list {
		entries = append(entries, fmt.Sprintf(`{"mediaType":%q,"digest":%q,"size":1}`, mediaType, d))
	}
	body := []byte(`{"schemaVersion":2,"manifests":[` + strings.Join(entries, ",") + `]}`)
	return PutManifest{Repo: repo, Digest: digest.FromBytes(body), MediaType: oci.TypeOCIIndex, Body: body, Tags: tags}
}

// The cost of pushing an index must not depend on the size of the indexes that it lists, because all other changes wait
// for it.
func TestSizeOfNestedIndexesIsCappedAndCheapToRead(t *testing.T) {
	s := open(t, filepath.Join(t.TempDir(), "s"))
	configure(s)
	must(t, s, LinkBlob{Repo: "a", Digest: blobDigest(1), Size: 1})
	part := image("a", []digest.Digest{blobDigest(1)}, "", "part")
	must(t, s, part)

	last := part.Digest
	for depth := range 7 { // Each index lists the previous manifest 1,000 times.
		large := index("a", oci.TypeOCIManifest, slices.Repeat([]digest.Digest{last}, 1000), oci.Tag(fmt.Sprint(depth)))
		must(t, s, large)
		last = large.Digest
	}

	info, err := s.StatManifest("a", last)
	if err != nil || info.ImageSize != maxImageSize {
		t.Errorf("image size of the outermost index = %d, %v; want maxImageSize", info.ImageSize, err)
	}

	err = s.view(func(tx *bolt.Tx) error {
		c, r := newChange(tx), findRepo(tx, "a")
		if n := testing.AllocsPerRun(10, func() { c.imageSize(r, hashOf(last)) }); n > 20 {
			t.Errorf("reading the size of an index takes %v allocations, want at most 20", n)
		}
		return c.err
	})
	if err != nil {
		t.Error(err)
	}

	checkConsistent(t, s)
}

// An index may list manifests of unknown types. If such a manifest has a subject, it can be deleted before the index,
// and the state stays consistent.
func TestListedManifestOfUnknownTypeCanBeDeletedBeforeItsIndex(t *testing.T) {
	s := open(t, filepath.Join(t.TempDir(), "s"))
	configure(s)
	body := []byte(`{"subject":{"mediaType":"m","digest":"` + string(blobDigest(1)) + `","size":1}}`)
	odd := PutManifest{Repo: "a", Digest: digest.FromBytes(body), MediaType: "x/y", Body: body}
	must(t, s, odd)
	list := index("a", "x/y", []digest.Digest{odd.Digest}, "list")
	must(t, s, list)
	must(t, s, DeleteManifest{Repo: "a", Digest: odd.Digest})
	checkConsistent(t, s)
	must(t, s, DeleteManifest{Repo: "a", Digest: list.Digest})
	checkConsistent(t, s)
}

package fsm

import (
	"fmt"
	"path/filepath"
	"testing"

	"github.com/opencontainers/go-digest"

	"pier/internal/oci"
)

// An untagged image is kept as long as it is pulled daily, even if the undo period is only one day.
func TestPulledImageStaysWithAShortUndo(t *testing.T) {
	s := open(t, filepath.Join(t.TempDir(), "s"))
	must(t, s, setPolicy(Policy{Pattern: "**", Undo: 24}))
	must(t, s, LinkBlob{Repo: "a", Digest: blobDigest(1), Size: 1})
	put := image("a", []digest.Digest{blobDigest(1)}, "", "x")
	must(t, s, put)
	must(t, s, DeleteTags{Repo: "a", Tags: []TagAt{{Tag: "x"}}})

	for hour := uint32(1); hour <= 200; hour++ {
		must(t, s, firstBatch(Sweep{Hour: hour}))
		if hour%24 == 10 && hour < 100 {
			must(t, s, Renew{Uses: []Use{{Repo: "a", Digest: put.Digest, Pull: true}}})
		}
		_, err := s.StatManifest("a", put.Digest)
		if hour < 100 && err != nil {
			t.Fatalf("the image is gone at hour %d, although it is pulled daily: %v", hour, err)
		}
		if hour == 200 && err == nil {
			t.Error("the image still exists more than 100 hours after its last pull, want it collected")
		}
	}
}

// A platform's image may be deployed by digest. While it is pulled, it must outlive its untagged index.
func TestPulledPlatformImageOutlivesItsUntaggedIndex(t *testing.T) {
	s := open(t, filepath.Join(t.TempDir(), "s"))
	must(t, s, LinkBlob{Repo: "a", Digest: blobDigest(1), Size: 1})
	child := image("a", []digest.Digest{blobDigest(1)}, "")
	must(t, s, child)

	body := fmt.Appendf(nil, `{"schemaVersion":2,"manifests":[{"mediaType":%q,"digest":%q,"size":%d}]}`,
		oci.TypeOCIManifest, child.Digest, len(child.Body))
	must(t, s,
		PutManifest{Repo: "a", Digest: digest.FromBytes(body), MediaType: oci.TypeOCIIndex, Body: body, Tags: []oci.Tag{"x"}})
	must(t, s, DeleteTags{Repo: "a", Tags: []TagAt{{Tag: "x"}}})

	for hour := uint32(1); hour <= 500; hour++ {
		must(t, s, firstBatch(Sweep{Hour: hour}))
		if hour%168 == 0 {
			must(t, s, Renew{Uses: []Use{{Repo: "a", Digest: child.Digest, Pull: true}}})
		}
		if _, err := s.StatManifest("a", child.Digest); err != nil {
			t.Fatalf("the platform's image is gone at hour %d, although it is pulled weekly: %v", hour, err)
		}
	}
}

package fsm

import (
	"math"
	"path/filepath"
	"testing"

	"github.com/opencontainers/go-digest"
	bolt "go.etcd.io/bbolt"

	"pier/internal/oci"
)

func TestPinLastsUntilItsImageIsDeleted(t *testing.T) {
	layers := []digest.Digest{blobDigest(0)}
	put := image("a", layers, "")
	remove := DeleteManifest{Repo: "a", Digest: put.Digest}
	emptyTrash := firstBatch(Sweep{Before: math.MaxUint64, Trash: true})

	for name, tt := range map[string]struct {
		commands []Command
		stays    bool
	}{
		"untouched":    {nil, true},
		"pushed again": {[]Command{put}, true},
		"restored":     {[]Command{remove, RestoreManifest{Repo: "a", Digest: put.Digest}}, true},
		"tag purged": {[]Command{
			RestoreManifest{Repo: "a", Digest: put.Digest, Tags: []oci.Tag{"1"}},
			DeleteTags{Repo: "a", Tags: []TagAt{{Tag: "1"}}},
			emptyTrash,
		}, true},
		"deleted":            {[]Command{remove}, false},
		"purged":             {[]Command{Purge{Repo: "a", Digest: put.Digest}}, false},
		"repository deleted": {[]Command{DeleteRepository{Repo: "a"}}, false},
	} {
		t.Run(name, func(t *testing.T) {
			s := open(t, filepath.Join(t.TempDir(), "s"))
			must(t, s, LinkBlob{Repo: "a", Digest: layers[0], Size: 1})
			must(t, s, ImportManifest{Put: put, Keep: true})
			for _, cmd := range tt.commands {
				must(t, s, cmd)
			}

			if days, err := s.Reclaimable("a"); err != nil || (tt.stays && len(days) > 0) {
				t.Errorf("Reclaimable = %v, %v; want no error, and nothing while the image is pinned", days, err)
			}

			for range 3 {
				must(t, s, firstBatch(Sweep{Before: s.AppliedIndex() + 1}))
			}
			checkConsistent(t, s)

			reasons, err := s.WhyIn("a", layers[0])
			if pinned := len(reasons) == 1 && reasons[0].Pinned; pinned != tt.stays || err != nil {
				t.Errorf("the layer is kept by %+v, %v; want pinned: %t", reasons, err, tt.stays)
			}

			hasLease, err := s.State.query(func(tx *bolt.Tx) (bool, error) {
				first, _ := tx.Bucket(tableLeases).Cursor().First()
				return first != nil, nil
			})
			if hasLease != tt.stays || err != nil {
				t.Errorf("a lease exists = %v, %v; want %t", hasLease, err, tt.stays)
			}
		})
	}
}

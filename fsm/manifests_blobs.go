package fsm

import (
	"errors"

	"github.com/opencontainers/go-digest"
	bolt "go.etcd.io/bbolt"

	"pier/internal/model"
	"pier/internal/oci"
)

// ErrTooManyManifests means that the manifests of an image exceed the limit that was given to State.ImageBlobs.
var ErrTooManyManifests = errors.New("the image's manifests are too large in total")

// ImageBlobs describes the stored content below some manifests.
type ImageBlobs struct {
	// Blobs lists each configuration and layer once. It omits those that the repository lacks, such as foreign layers.
	Blobs []model.Blob
	// Partial lists the manifests, other than indexes, that were stored without a check of their layers, as in a
	// pull-through cache. State.IsComplete tells whether their layers have arrived.
	Partial []digest.Digest

	// Entries counts the selected manifests, and all references to manifests below them. Levels is the length of the
	// longest chain of those. A reference to absent content counts too, because it may stand for a manifest.
	Entries, Levels int
}

// ImageQuery selects the manifests for State.ImageBlobs.
type ImageQuery struct {
	Manifests []digest.Digest
	// WithTrash includes deleted manifests and blobs, which a restore would bring back.
	WithTrash bool
	// MaxBytes limits the total size of the manifests that are followed. Each manifest counts once.
	MaxBytes int64
	// MaxLevels is the number at which the counting of ImageBlobs.Levels stops.
	MaxLevels int
}

// ImageBlobs returns the blobs of the selected manifests, and of the manifests that those list, to any depth. It skips
// the manifests that the repository lacks, such as the absent platforms of a sparse index. It reads the records that
// garbage collection relies on, and parses no manifest. It returns ErrTooManyManifests rather than a partial result.
func (s *State) ImageBlobs(name oci.Repo, q ImageQuery) (ImageBlobs, error) {
	return s.query(func(tx *bolt.Tx) (ImageBlobs, error) {
		repo := findRepo(tx, name)
		walk := blobWalk{
			tx:        tx,
			places:    []repoID{repo},
			remaining: q.MaxBytes,
			seen:      make(map[hash]bool),
			isBlob:    make(map[hash]bool),
			needs:     make(map[hash][]hash),
		}
		if q.WithTrash {
			walk.places = append(walk.places, repo.trash())
		}

		var selected []hash
		for _, d := range q.Manifests {
			selected = append(selected, hashOf(d))
			walk.enqueue(hashOf(d))
		}

		for i := 0; i < len(walk.queue); i++ {
			if err := walk.visitBlob(walk.queue[i]); err != nil {
				return ImageBlobs{}, err
			}
			if err := walk.visitManifest(walk.queue[i]); err != nil {
				return ImageBlobs{}, err
			}
		}

		walk.countEntries(selected)
		walk.countLevels(selected, q.MaxLevels)
		return walk.found, nil
	})
}

// blobWalk holds the state of one call of State.ImageBlobs.
type blobWalk struct {
	tx        *bolt.Tx
	places    []repoID // the repository, and possibly its trash
	remaining int64    // how many more bytes of manifests may be followed

	queue  []hash
	seen   map[hash]bool
	isBlob map[hash]bool   // has the blobs that aren't manifests too
	needs  map[hash][]hash // the references of each manifest
	found  ImageBlobs
}

func (w *blobWalk) countEntries(selected []hash) {
	count := func(references []hash) {
		for _, h := range references {
			if !w.isBlob[h] {
				w.found.Entries++
			}
		}
	}

	count(selected)
	for _, references := range w.needs {
		count(references)
	}
}

// countLevels descends one level at a time, because a manifest can be listed on several.
func (w *blobWalk) countLevels(selected []hash, limit int) {
	for references := selected; w.found.Levels < limit; w.found.Levels++ {
		level := make(map[hash]bool)
		for _, h := range references {
			if !w.isBlob[h] {
				level[h] = true
			}
		}
		if len(level) == 0 {
			return
		}

		references = nil
		for h := range level {
			references = append(references, w.needs[h]...)
		}
	}
}

func (w *blobWalk) enqueue(h hash) {
	if !w.seen[h] {
		w.seen[h] = true
		w.queue = append(w.queue, h)
	}
}

// visitBlob adds h to the result if it is a blob of the repository.
func (w *blobWalk) visitBlob(h hash) error {
	for _, place := range w.places {
		if !exists(w.tx, linkItem(place, h)) {
			continue
		}

		blob, err := blobOf(h.digest(), w.tx.Bucket(tableBlobs).Get([]byte(h)))
		if err != nil {
			return err
		}

		w.isBlob[h] = true
		w.found.Blobs = append(w.found.Blobs, blob)
		return nil
	}

	return nil
}

// visitManifest queues the references of h if it is a manifest of the repository.
func (w *blobWalk) visitManifest(h hash) error {
	for _, place := range w.places {
		manifest, isStored, err := read[manifestRecord](w.tx, tableManifests, place.key(string(h)))
		if err != nil {
			return err
		}
		if !isStored {
			continue
		}

		w.remaining -= manifest.Size
		if w.remaining < 0 {
			return ErrTooManyManifests
		}

		if manifest.Partial && !isIndex(manifest) {
			w.found.Partial = append(w.found.Partial, h.digest())
		}

		delete(w.isBlob, h)
		w.needs[h] = manifest.Needs
		for _, needed := range manifest.Needs {
			w.enqueue(needed)
		}
		return nil
	}

	return nil
}

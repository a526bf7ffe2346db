package fsm

import (
	"slices"
	"time"

	"github.com/opencontainers/go-digest"
	bolt "go.etcd.io/bbolt"

	"pier/internal/oci"
)

// maxNested is how many levels of nested manifests a query follows. No real client nests manifests this deeply.
const maxNested = 10

// Reason is one reason why a blob or a manifest hasn't been garbage collected: a chain of references that ends at a
// tag, or at a lease that protects untagged content for a limited time.
type Reason struct {
	Repo oci.Repo
	// Path is a chain of manifests. The first one references the item, and each later one references its predecessor.
	// If Path is empty, Tags and Until describe the item itself.
	Path []digest.Digest
	// Tags holds up to three tags of the last manifest in Path.
	Tags []oci.Tag
	// Until is when garbage collection will remove the item or, if something else keeps the item, the last manifest in
	// Path. It is zero if that manifest has tags, is kept forever, or stays because it is attached to an image.
	Until time.Time
	// Pinned is set instead of Until if an import has pinned that manifest.
	Pinned bool
	// KeptByRule reports that the keep-untagged rule keeps that manifest, also from forced sweeps.
	KeptByRule bool
}

// Why explains which tags and leases keep a blob or a manifest in the registry, with up to ten reasons per repository.
// It fails only if the state can't be read.
func (s *State) Why(d digest.Digest) ([]Reason, error) {
	return s.query(func(tx *bolt.Tx) ([]Reason, error) {
		var found []Reason
		err := tx.Bucket(tableNames).ForEach(func(name, _ []byte) error {
			inRepo, err := reasonsIn(tx, oci.Repo(name), d)
			found = append(found, inRepo...)
			return err
		})

		return found, err
	})
}

// WhyIn explains which tags and leases keep a blob or a manifest in one repository. It fails only if the state can't be
// read.
func (s *State) WhyIn(name oci.Repo, d digest.Digest) ([]Reason, error) {
	return s.query(func(tx *bolt.Tx) ([]Reason, error) {
		return reasonsIn(tx, name, d)
	})
}

func reasonsIn(tx *bolt.Tx, name oci.Repo, d digest.Digest) ([]Reason, error) {
	repo := findRepo(tx, name)
	h := hashOf(d)

	var found []Reason
	for _, it := range []item{linkItem(repo, h), manifestItem(repo, h)} {
		if !exists(tx, it) {
			continue
		}

		r := newRemovals(tx, repo)
		all := reasons(tx, name, it)

		// A platform that had a tag of its own can outlast its indexes.
		if hasParent(tx, repo, h) && !hasTag(tx, repo, h) && !isPinned(tx, it) && r.protectionOf(it).beyondUndo {
			all = append(all, Reason{Repo: name})
		}

		for _, reason := range all {
			reason.Until = r.endOf(reason, it)
			reason.KeptByRule = len(reason.Tags) == 0 && !reason.Pinned && r.protectionOf(reason.last(it)).beyondUndo
			found = append(found, reason)
		}
		if r.err != nil {
			return nil, r.err
		}
	}

	return found, nil
}

// last returns the item at which a reason for keeping start ends.
func (reason Reason) last(start item) item {
	if len(reason.Path) == 0 {
		return start
	}
	return manifestItem(start.repo, hashOf(reason.Path[len(reason.Path)-1]))
}

// endOf returns the Until of a reason why an item is kept.
func (r *removals) endOf(reason Reason, it item) time.Time {
	if len(reason.Tags) > 0 || reason.Pinned {
		return time.Time{}
	}

	hour := r.hourOf(it)
	if hour >= foreverHour {
		hour = r.hourOf(reason.last(it))
	}

	return hourTime(r.tx, max(hour, r.hour))
}

// These constants limit the search for the reasons why one item is kept.
const (
	maxSeen       = 1000 // number of manifests to visit
	maxReasons    = 10
	maxReasonTags = 3
)

// reasons searches breadth-first from an item through the manifests that reference it, at most maxNested levels up. It
// returns a Reason for each tagged manifest on the way, and for each point at which a chain of references ends.
func reasons(tx *bolt.Tx, name oci.Repo, start item) []Reason {
	type step struct {
		item
		path []digest.Digest
	}

	var found []Reason
	queue := []step{{item: start}}
	seen := map[hash]bool{hash(start.name): true}
	budget := MaxIndexes

	for len(queue) > 0 && len(found) < maxReasons && len(seen) < maxSeen {
		current := queue[0]
		queue = queue[1:]

		var tags []oci.Tag
		if current.kind == kindManifest {
			tags = keysBelow[oci.Tag](tx, tableTagged, current.repo.key(current.name), maxReasonTags)
		}

		var parents []hash
		if len(current.path) < maxNested {
			parents = parentsTowardTag(tx, current.item, &budget)
		}

		switch {
		case len(tags) > 0:
			found = append(found, Reason{Repo: name, Path: current.path, Tags: tags})
		case isPinned(tx, current.item):
			found = append(found, Reason{Repo: name, Path: current.path, Pinned: true})
		case len(parents) == 0:
			found = append(found, Reason{Repo: name, Path: current.path})
		}

		for _, parent := range parents {
			if seen[parent] {
				continue
			}
			seen[parent] = true

			path := append(slices.Clone(current.path), parent.digest())
			queue = append(queue, step{item: manifestItem(current.repo, parent), path: path})
		}
	}

	return found
}

// anyTagged reports whether at least one of the reasons is a tag rather than a lease.
func anyTagged(reasons []Reason) bool {
	return slices.ContainsFunc(reasons, func(reason Reason) bool { return len(reason.Tags) > 0 })
}

package fsm

import (
	"slices"
	"time"

	"github.com/opencontainers/go-digest"
	bolt "go.etcd.io/bbolt"
)

// maxNested is how deeply queries follow manifests that reference others. No client nests them so deeply.
const maxNested = 10

// Reason is one reason why a repository keeps a blob or a manifest. Path is a chain of manifests: the first references
// the kept item, and each further one references the previous one. Tags are the tags of the last manifest in Path, or
// of the kept manifest if Path is empty.
type Reason struct {
	Repo  Repo
	Path  []digest.Digest
	Tags  []Tag     // at most 3
	Until time.Time // if there are no tags: when the lease of the last manifest ends
}

// Why lists why the repositories have a blob or a manifest, with at most 10 reasons for each.
func (s *State) Why(d digest.Digest) ([]Reason, error) {
	return query(s, func(tx *bolt.Tx) (out []Reason, err error) {
		err = tx.Bucket(bucketNames).ForEach(func(name, _ []byte) error {
			out = append(out, reasonsIn(tx, Repo(name), d)...)
			return nil
		})
		return out, err
	})
}

// WhyIn is Why for one repository.
func (s *State) WhyIn(name Repo, d digest.Digest) ([]Reason, error) {
	return query(s, func(tx *bolt.Tx) ([]Reason, error) { return reasonsIn(tx, name, d), nil })
}

func reasonsIn(tx *bolt.Tx, name Repo, d digest.Digest) (out []Reason) {
	for _, kind := range []byte{kindLink, kindManifest} {
		if i := (item{findRepo(tx, name), kind, string(hashOf(d))}); exists(tx, i) {
			out = append(out, reasons(tx, name, i)...)
		}
	}
	return out
}

// maxSeen bounds the manifests that reasons looks at.
const maxSeen = 1000

// reasons follows the manifests that refer to an item, up to a manifest that has tags or is unreferenced. It follows at
// most maxNested manifests in a row.
func reasons(tx *bolt.Tx, name Repo, i item) (out []Reason) {
	type step struct {
		item
		path []digest.Digest
	}
	seen := map[string]bool{i.name: true}
	for next := []step{{item: i}}; len(next) > 0 && len(out) < 10 && len(seen) < maxSeen; next = next[1:] {
		at := next[0]
		tags := []Tag(nil)
		if at.kind == kindManifest {
			tags = keysBelow[Tag](tx, bucketTagged, at.repo.key(at.name), 3)
		}
		parents := referencingManifests(tx, at.repo, hash(at.name))
		if len(at.path) == maxNested {
			parents = nil
		}
		if len(tags) > 0 || len(parents) == 0 {
			reason := Reason{Repo: name, Path: at.path, Tags: tags}
			if due := leaseOf(tx, at.item); due != nil && len(tags) == 0 {
				reason.Until = hourTime(tx, expiryHour(due))
			}
			out = append(out, reason)
		}
		for _, p := range parents {
			if !seen[string(p)] {
				seen[string(p)] = true
				next = append(next, step{item{at.repo, kindManifest, string(p)},
					append(slices.Clone(at.path), p.digest())})
			}
		}
	}
	return out
}

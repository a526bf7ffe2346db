package fsm

import (
	"bytes"
	"iter"

	"github.com/opencontainers/go-digest"
	bolt "go.etcd.io/bbolt"

	"pier/internal/oci"
)

// References keep a platform for as long as its index, but not the reverse. The queries in this file find the indexes
// that a sweep would take away from a platform, so that package images can keep those which the platform needs.

// buildDepth is how many levels of indexes a platform borrows from; see AllIndexesOf.
const buildDepth = 2

// Build is an index that only a lease keeps.
type Build struct {
	Repo  oci.Repo
	Index digest.Digest
	// HasDeletedTag reports whether a tag in the trash points at the index, so that emptying the trash removes the index.
	HasDeletedTag bool
	// Parts lists the manifests that the index contains, directly or through one other index.
	Parts []BuildPart
}

// BuildPart is a manifest in a Build.
type BuildPart struct {
	Digest digest.Digest
	// IsNamed reports whether the manifest has a tag or a pin of its own.
	IsNamed bool
	// IsPulled reports whether a pull protects the manifest beyond the next cluster hour.
	IsPulled bool
}

// ExpiringBuilds iterates over the builds whose leases end by the given cluster hour, apart from those that a purge is
// removing. It yields an error only if the state can't be read.
func (s *State) ExpiringBuilds(hour uint32) iter.Seq2[Build, error] {
	return s.builds(tableDue, func(*bolt.Tx) []byte { return nil }, func(k []byte) (item, bool) {
		return parseItem(k[leaseBytes:]), expiryHour(k) <= hour
	})
}

// UntaggedBuilds is like ExpiringBuilds, but iterates over all builds of one repository, whenever their leases end.
func (s *State) UntaggedBuilds(name oci.Repo) iter.Seq2[Build, error] {
	keyPrefix := func(tx *bolt.Tx) []byte { return manifestItem(findRepo(tx, name), "").key() }
	return s.builds(tableLeases, keyPrefix, func(k []byte) (item, bool) { return parseItem(k), true })
}

// builds iterates over the builds in a table of leases. It reads the keys that have the prefix, until itemOf returns
// false.
func (s *State) builds(
	table []byte, keyPrefix func(*bolt.Tx) []byte, itemOf func(k []byte) (item, bool),
) iter.Seq2[Build, error] {
	return paginate("", func(from string) (found []Build, next string, err error) {
		err = s.applier.view(func(tx *bolt.Tx) error {
			prefix := keyPrefix(tx)
			cursor := tx.Bucket(table).Cursor()
			examined := 0

			for k, _ := cursor.Seek([]byte(max(from, string(prefix)))); k != nil; k, _ = cursor.Next() {
				if !bytes.HasPrefix(k, prefix) {
					return nil
				}

				it, isSelected := itemOf(k)
				if !isSelected {
					return nil
				}
				if examined >= iteratorPage {
					next = string(k)
					return nil
				}

				build, err := readBuild(tx, it)
				if err != nil {
					return err
				}

				examined += 1 + len(build.Parts)
				if len(build.Parts) > 0 {
					found = append(found, build)
				}
			}
			return nil
		})

		return found, next, err
	})
}

// BuildOf describes the manifest d. The result has no parts unless the manifest is an index that only a lease keeps.
// BuildOf fails only if the state can't be read.
func (s *State) BuildOf(name oci.Repo, d digest.Digest) (Build, error) {
	return query(s, func(tx *bolt.Tx) (Build, error) {
		return readBuild(tx, manifestItem(findRepo(tx, name), hashOf(d)))
	})
}

// readBuild describes an item. The result has no parts unless the item is an index that only a lease keeps.
func readBuild(tx *bolt.Tx, it item) (Build, error) {
	if it.kind != kindManifest || it.repo.isTrash() || isReferenced(tx, it) || isPinned(tx, it) || isRevoked(tx, it) {
		return Build{}, nil
	}

	r := newRemovals(tx, it.repo)
	parts := r.partsOf(hash(it.name))
	if len(parts) == 0 {
		return Build{}, r.err
	}

	repo := r.repo(it.repo)
	if repo.Deleted != 0 {
		return Build{}, r.err
	}

	return Build{
		Repo:          repo.Name,
		Index:         hash(it.name).digest(),
		HasDeletedTag: hasTag(tx, it.repo.trash(), hash(it.name)),
		Parts:         parts,
	}, r.err
}

// PartsOf returns the manifests that the index d contains, directly or through one other index. It returns nothing for
// other manifests, and fails only if the state can't be read.
func (s *State) PartsOf(name oci.Repo, d digest.Digest) ([]BuildPart, error) {
	return query(s, func(tx *bolt.Tx) ([]BuildPart, error) {
		r := newRemovals(tx, findRepo(tx, name))
		parts := r.partsOf(hashOf(d))
		return parts, r.err
	})
}

// partsOf implements State.PartsOf. It stops following indexes once it has found oci.MaxReferences manifests.
func (r *removals) partsOf(index hash) []BuildPart {
	var parts []BuildPart
	seen := make(map[hash]bool)
	level := []hash{index}

	for range buildDepth {
		var below []hash
		for _, parent := range level {
			if len(seen) >= oci.MaxReferences {
				break
			}

			for _, h := range r.entriesOf(parent) {
				it := manifestItem(r.id, h)
				if seen[h] || !exists(r.tx, it) {
					continue
				}
				seen[h] = true

				below = append(below, h)
				parts = append(parts, BuildPart{
					Digest:   h.digest(),
					IsNamed:  hasTag(r.tx, r.id, h) || isPinned(r.tx, it),
					IsPulled: r.pulledUntil(it) > r.hour+1,
				})
			}
		}
		level = below
	}
	return parts
}

// entriesOf returns what the manifest h references if it is an index, and nothing otherwise.
func (r *removals) entriesOf(h hash) []hash {
	var manifest manifestRecord
	r.getRecord(tableManifests, r.id.key(string(h)), &manifest)

	if manifest.MediaType != oci.TypeOCIIndex && manifest.MediaType != oci.TypeDockerList {
		return nil
	}
	return manifest.Needs
}

// WasUntaggedByPolicy reports whether the trash has tags of the manifest d, and retention policies have deleted all of
// them. It fails only if the state can't be read.
func (s *State) WasUntaggedByPolicy(name oci.Repo, d digest.Digest) (bool, error) {
	return query(s, func(tx *bolt.Tx) (bool, error) {
		repo := findRepo(tx, name)
		tags := keysBelow[oci.Tag](tx, tableTagged, repo.trash().key(string(hashOf(d))), maxTagsDeleted)

		for _, tag := range tags {
			deleted, err := deletedItem(tx, deletedTagItem(repo, tag))
			if err != nil || deleted.By != ByPolicy {
				return false, err
			}
		}
		return len(tags) > 0, nil
	})
}

package fsm

import (
	"bytes"
	"iter"

	"github.com/opencontainers/go-digest"
	bolt "go.etcd.io/bbolt"

	"pier/internal/oci"
)

// References keep a platform for as long as its index, but not the reverse. The queries in this file find the indexes
// that a sweep would take away from a platform, so that package images can keep those from which it borrows.

// Leased is a manifest that only a lease keeps, in a repository or in its trash.
type Leased struct {
	Repo   oci.Repo
	Digest digest.Digest
	// IsInTrash reports whether emptying the trash removes the manifest, because it is there, or one of its tags is.
	IsInTrash bool
	// StaysWithSubject reports that the manifest is a referrer which only emptying the trash removes.
	StaysWithSubject bool
	// KeptUntil is the cluster hour until which the keep-untagged rule keeps the manifest from routine sweeps, or 0.
	KeptUntil uint32
	// IsKeptByRule reports whether that rule also keeps the manifest from forced sweeps.
	IsKeptByRule bool

	Contents
}

// Contents lists the stored manifests that an index contains, at any depth. It is empty for other manifests.
type Contents struct {
	Parts []Part
	// IsTruncated reports that there are more parts, because the nested indexes have too many entries to follow.
	IsTruncated bool
}

// Part is a manifest that an index contains.
type Part struct {
	Digest digest.Digest
	// IsNamed reports whether the manifest has a tag or a pin of its own.
	IsNamed bool
	// IsPulled reports whether a pull protects the manifest beyond the next cluster hour.
	IsPulled bool
	// LeasedUntil is the cluster hour in which the manifest's own lease ends, or 0. Deleting or moving one of its tags
	// grants a lease for as long as that change can be undone, and the keep-untagged rule counts like a lease.
	LeasedUntil uint32
	// IsKeptByRule is like Leased.IsKeptByRule.
	IsKeptByRule bool
}

// ExpiringBuilds iterates over the indexes whose leases end by the given cluster hour, apart from those that a purge is
// removing or that the keep-untagged rule keeps. It yields an error only if the state can't be read.
func (s *State) ExpiringBuilds(hour uint32) iter.Seq2[Leased, error] {
	itemOf := func(k []byte) (item, bool) { return parseItem(k[leaseBytes:]), expiryHour(k) <= hour }

	return s.leased(tableDue, func(*bolt.Tx) []byte { return nil }, itemOf, func(it item, found Leased) bool {
		return !it.repo.isTrash() && len(found.Parts) > 0 && found.KeptUntil <= hour
	})
}

// Collectable iterates over the manifests of a repository and its trash that a forced sweep would remove first, if
// it ignores the keep-untagged rule. Their parts follow in later rounds, and dormant images are left out. The iterator
// yields an error only if the state can't be read.
func (s *State) Collectable(name oci.Repo) iter.Seq2[Leased, error] {
	itemOf := func(k []byte) (item, bool) { return parseItem(k), true }
	all := func(item, Leased) bool { return true }

	return func(yield func(Leased, error) bool) {
		for _, location := range []func(repoID) repoID{repoID.live, repoID.trash} {
			keyPrefix := func(tx *bolt.Tx) []byte { return manifestItem(location(findRepo(tx, name)), "").key() }

			for found, err := range s.leased(tableLeases, keyPrefix, itemOf, all) {
				if !yield(found, err) || err != nil {
					return
				}
			}
		}
	}
}

// leased iterates over the manifests in a table of leases that a sweep would remove, and that include accepts. It reads
// the keys that have the prefix, until itemOf returns false.
func (s *State) leased(
	table []byte, keyPrefix func(*bolt.Tx) []byte, itemOf func(k []byte) (item, bool), include func(item, Leased) bool,
) iter.Seq2[Leased, error] {
	return s.queryPages("", func(tx *bolt.Tx, from string) (page []Leased, next string, err error) {
		prefix := keyPrefix(tx)
		cursor := tx.Bucket(table).Cursor()
		examined := 0

		for k, _ := cursor.Seek([]byte(max(from, string(prefix)))); k != nil; k, _ = cursor.Next() {
			if !bytes.HasPrefix(k, prefix) {
				break
			}

			it, isSelected := itemOf(k)
			if !isSelected {
				break
			}
			if examined >= iteratorPage {
				return page, string(k), nil
			}

			found, err := readLeased(tx, it)
			if err != nil {
				return nil, "", err
			}

			examined += 1 + len(found.Parts)
			if found.Digest != "" && include(it, found) {
				page = append(page, found)
			}
		}
		return page, "", nil
	})
}

// Leased describes the manifest d. The result is empty unless it is dormant, or Collectable would yield it. Leased
// fails only if the state can't be read.
func (s *State) Leased(name oci.Repo, d digest.Digest) (Leased, error) {
	return s.query(func(tx *bolt.Tx) (Leased, error) {
		it := manifestItem(findRepo(tx, name), hashOf(d))
		if !exists(tx, it) {
			it.repo = it.repo.trash()
		}
		return readLeased(tx, it)
	})
}

// readLeased describes an item. The result is empty unless the item is a manifest that goes when its lease ends. A
// manifest that is both in a repository and in its trash counts as being in the repository.
func readLeased(tx *bolt.Tx, it item) (Leased, error) {
	if it.kind != kindManifest || isRevoked(tx, it) {
		return Leased{}, nil
	}

	h := hash(it.name)
	live := manifestItem(it.repo.live(), h)
	if it.repo.isTrash() && exists(tx, live) {
		return Leased{}, nil
	}
	if !it.repo.isTrash() && (isReferenced(tx, it) || isPinned(tx, it)) {
		return Leased{}, nil
	}

	r := newRemovals(tx, live.repo)
	repo := r.repo(live.repo)

	var manifest manifestRecord
	if repo.Deleted != 0 || !r.getRecord(tableManifests, it.repo.key(it.name), &manifest) {
		return Leased{}, r.err
	}

	isInTrash := exists(tx, manifestItem(live.repo.trash(), h)) || hasTag(tx, live.repo.trash(), h)
	stays := !it.repo.isTrash() && r.staysWithSubject(live.repo, manifest)
	if stays && !isInTrash {
		return Leased{}, r.err
	}

	protection := r.protectionOf(it)
	return Leased{
		Repo:             repo.Name,
		Digest:           h.digest(),
		IsInTrash:        isInTrash,
		StaysWithSubject: stays,
		KeptUntil:        protection.until,
		IsKeptByRule:     protection.beyondUndo,
		Contents:         r.contentsOf(manifest),
	}, r.err
}

// ContentsOf returns the contents of the manifest d. It fails only if the state can't be read.
func (s *State) ContentsOf(name oci.Repo, d digest.Digest) (Contents, error) {
	return s.query(func(tx *bolt.Tx) (Contents, error) {
		r := newRemovals(tx, findRepo(tx, name))

		contents := r.contentsOf(r.manifest(hashOf(d)))
		return contents, r.err
	})
}

func (r *removals) contentsOf(index manifestRecord) Contents {
	var contents Contents
	seen := make(map[hash]bool)

	// Each nested index is charged for all its entries, because many of them can list the same manifests.
	budget := 2 * oci.MaxReferences

	for queue := entriesOf(index); len(queue) > 0; queue = queue[1:] {
		h := queue[0]
		if seen[h] || !exists(r.tx, manifestItem(r.id, h)) {
			continue
		}
		seen[h] = true
		contents.Parts = append(contents.Parts, r.part(h))

		if budget < 0 {
			continue
		}

		nested := entriesOf(r.manifest(h))
		if budget -= len(nested); budget < 0 {
			contents.IsTruncated = true
		} else {
			queue = append(queue, nested...)
		}
	}
	return contents
}

// PartOf describes the manifest d as Contents would. It fails only if the state can't be read.
func (s *State) PartOf(name oci.Repo, d digest.Digest) (Part, error) {
	return s.query(func(tx *bolt.Tx) (Part, error) {
		r := newRemovals(tx, findRepo(tx, name))

		part := r.part(hashOf(d))
		return part, r.err
	})
}

func (r *removals) part(h hash) Part {
	it := manifestItem(r.id, h)
	protection := r.protectionOf(it)

	part := Part{
		Digest:       h.digest(),
		IsNamed:      hasTag(r.tx, r.id, h) || isPinned(r.tx, it),
		IsPulled:     r.pulledUntil(it) > r.hour+1,
		LeasedUntil:  protection.until,
		IsKeptByRule: protection.beyondUndo,
	}

	if lease := leaseOf(r.tx, it); lease != nil {
		part.LeasedUntil = max(part.LeasedUntil, expiryHour(lease))
	}
	return part
}

// manifest returns the record of a manifest in the repository. It is empty if there is no such manifest.
func (r *removals) manifest(h hash) manifestRecord {
	var manifest manifestRecord
	r.getRecord(tableManifests, r.id.key(string(h)), &manifest)
	return manifest
}

// entriesOf returns what a manifest references if it is an index, and nothing otherwise.
func entriesOf(manifest manifestRecord) []hash {
	if !isIndex(manifest) {
		return nil
	}
	return manifest.Needs
}

// WasUntaggedByPolicy reports whether the trash has tags of the manifest d, and retention policies have deleted all of
// them. It fails only if the state can't be read.
func (s *State) WasUntaggedByPolicy(name oci.Repo, d digest.Digest) (bool, error) {
	return s.query(func(tx *bolt.Tx) (bool, error) {
		repo := findRepo(tx, name)
		tags := keysBelow[oci.Tag](tx, tableTagged, repo.trash().key(string(hashOf(d))), maxTagsDeleted)

		for _, tag := range tags {
			deleted, err := deletedItem(tx, name, deletedTagItem(repo, tag))
			if err != nil || deleted.By != ByPolicy {
				return false, err
			}
		}
		return len(tags) > 0, nil
	})
}

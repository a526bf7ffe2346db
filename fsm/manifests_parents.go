package fsm

import (
	"bytes"
	"errors"
	"iter"
	"slices"

	"github.com/opencontainers/go-digest"
	bolt "go.etcd.io/bbolt"

	"pier/internal/oci"
)

// A builder that finds everything in its cache pushes the same platform manifests again, but in a new index with new
// attestations. Thousands of indexes can therefore list one manifest, and the one that matters may be any of them.

// MaxIndexes is how many of the indexes that list a manifest a query examines. It exceeds five years of 100 unchanged
// builds a day, without any cleanup.
const MaxIndexes = 200_000

// BuildDepth is how many levels of indexes AllIndexesOf finds above a manifest.
const BuildDepth = 2

// parentPage is how many indexes AllIndexesOf reads in one transaction.
const parentPage = 250

// Parent is an index that lists a manifest, directly or through one other index.
type Parent struct {
	Digest digest.Digest
	// HasAttachments is false if the index has neither referrers nor tags such as sha256-….sig.
	HasAttachments bool
	// IsTagged reports whether the index, or one of the first few indexes that list it, has a tag.
	IsTagged bool

	isListed bool // whether another manifest references the index
}

// ErrTooManyIndexes means that a query has stopped after MaxIndexes manifests, and that more may follow.
var ErrTooManyIndexes = errors.New("too many indexes list the image")

// AllIndexesOf iterates over the indexes that list a manifest, newest first, followed by the indexes that list those
// indexes. The manifest itself needn't be in the repository. The iterator ends with ErrTooManyIndexes once it has
// examined MaxIndexes manifests, and yields another error only if the state can't be read.
func (s *State) AllIndexesOf(name oci.Repo, d digest.Digest) iter.Seq2[Parent, error] {
	return s.indexesWithin(name, d, MaxIndexes)
}

func (s *State) indexesWithin(name oci.Repo, d digest.Digest, limit int) iter.Seq2[Parent, error] {
	return func(yield func(Parent, error) bool) {
		budget := limit
		var nested []digest.Digest

		for parent, err := range s.indexesListing(name, d, &budget) {
			if !yield(parent, err) || err != nil {
				return
			}
			if parent.isListed {
				nested = append(nested, parent.Digest)
			}
		}

		for _, index := range nested {
			for grandparent, err := range s.indexesListing(name, index, &budget) {
				if !yield(grandparent, err) || err != nil {
					return
				}
			}
		}

		if budget == 0 {
			yield(Parent{}, ErrTooManyIndexes)
		}
	}
}

// IndexesOf returns the digests of the first limit results of AllIndexesOf. If that iterator fails first, IndexesOf
// returns the digests so far together with the error.
func (s *State) IndexesOf(name oci.Repo, d digest.Digest, limit int) ([]digest.Digest, error) {
	var indexes []digest.Digest
	for parent, err := range s.AllIndexesOf(name, d) {
		if err != nil || len(indexes) == limit {
			return indexes, err
		}
		indexes = append(indexes, parent.Digest)
	}

	return indexes, nil
}

// IndexesOfAny returns the indexes that AllIndexesOf finds for any of the given manifests, each of them once. It reads
// the parents of each manifest only once, however many of the given manifests lead to it, and silently stops after
// MaxIndexes of them. IndexesOfAny fails only if the state can't be read.
func (s *State) IndexesOfAny(name oci.Repo, manifests []digest.Digest) ([]digest.Digest, error) {
	var indexes []digest.Digest
	isFound := make(map[digest.Digest]bool)

	for range BuildDepth {
		var nested []digest.Digest

		for _, d := range manifests {
			budget := MaxIndexes
			for parent, err := range s.indexesListing(name, d, &budget) {
				if err != nil {
					return nil, err
				}
				if isFound[parent.Digest] {
					continue
				}

				isFound[parent.Digest] = true
				indexes = append(indexes, parent.Digest)
				if parent.isListed {
					nested = append(nested, parent.Digest)
				}
			}
		}
		manifests = nested
	}
	return indexes, nil
}

// indexesListing iterates over the indexes that list the manifest d, newest first. It decrements the budget for each
// manifest that it examines, and stops at zero.
func (s *State) indexesListing(name oci.Repo, d digest.Digest, budget *int) iter.Seq2[Parent, error] {
	return s.queryPages(pastNewest, func(tx *bolt.Tx, before string) (parents []Parent, next string, err error) {
		repo := findRepo(tx, name)
		keys := newestParents(tx, repo, hashOf(d), before, min(parentPage, *budget))

		*budget -= len(keys)
		if len(keys) == parentPage {
			next = keys[len(keys)-1]
		}

		parents, err = indexesAmong(tx, repo, keys)
		return parents, next, err
	})
}

// pastNewest sorts after every timestamp in a needKey.
const pastNewest = "\xff"

// newestParents returns up to limit manifests that reference h, newest first. Each result is the end of a needKey: a
// timestamp and a hash. before is pastNewest, or the last result of the previous call.
func newestParents(tx *bolt.Tx, repo repoID, h hash, before string, limit int) []string {
	keyPrefix := repo.key(string(h))
	cursor := tx.Bucket(tableNeeds).Cursor()
	cursor.Seek(repo.key(string(h), before))

	var keys []string
	for k, _ := cursor.Prev(); bytes.HasPrefix(k, keyPrefix) && len(keys) < limit; k, _ = cursor.Prev() {
		keys = append(keys, string(k[len(keyPrefix):]))
	}

	return keys
}

// indexesAmong describes those results of newestParents that are indexes.
func indexesAmong(tx *bolt.Tx, repo repoID, keys []string) ([]Parent, error) {
	if len(keys) == 0 {
		return nil, nil
	}

	reader := newImageReader(tx, repo)
	var parents []Parent

	for _, k := range keys {
		h := hash(k[createdBytes:])
		summary, err := decodeSummary(valueOf(tx, tableManifests, repo.key(string(h))))
		if err != nil {
			return nil, err
		}

		if isIndex(summary) {
			parents = append(parents, Parent{
				Digest:         h.digest(),
				HasAttachments: reader.hasAttachments(h),
				IsTagged:       reader.leadsToTag(h),
				isListed:       reader.isListed(h),
			})
		}
	}

	return parents, nil
}

// leadsToTag implements Parent.IsTagged.
func (r imageReader) leadsToTag(index hash) bool {
	isTagged := func(h hash) bool { return seeksTo(r.tagged, r.repo.key(string(h))) }
	if isTagged(index) {
		return true
	}

	return r.isListed(index) && slices.ContainsFunc(referencingManifests(r.tx, r.repo, index), isTagged)
}

// NewestParent returns the most recently stored manifest in a repository that references d, or "" if there is none. It
// fails only if the state can't be read.
func (s *State) NewestParent(name oci.Repo, d digest.Digest) (digest.Digest, error) {
	return s.query(func(tx *bolt.Tx) (digest.Digest, error) {
		keys := newestParents(tx, findRepo(tx, name), hashOf(d), pastNewest, 1)
		if len(keys) == 0 {
			return "", nil
		}

		return hash(keys[0][createdBytes:]).digest(), nil
	})
}

// ReferencesOf returns the blobs and manifests that the manifest d lists, whether or not they are stored, and its
// subject, which may be empty. The manifest may be in the trash. The result comes from the state's own record, so it is
// complete even for a manifest that is damaged or hard to decode. ReferencesOf returns ErrManifestUnknown if there is
// no such manifest.
func (s *State) ReferencesOf(name oci.Repo, d digest.Digest) (parts []digest.Digest, subject digest.Digest, err error) {
	err = s.applier.view(func(tx *bolt.Tx) error {
		repo := findRepo(tx, name)

		for _, location := range []repoID{repo, repo.trash()} {
			manifest, found, err := read[manifestRecord](tx, tableManifests, location.key(string(hashOf(d))))
			if err != nil {
				return err
			}
			if found {
				parts = digests(manifest.Needs)
				subject = manifest.Subject.digest()
				return nil
			}
		}
		return ErrManifestUnknown
	})

	return parts, subject, err
}

// HasDeletedParent reports whether a manifest in a repository's trash references d. It fails only if the state can't be
// read.
func (s *State) HasDeletedParent(name oci.Repo, d digest.Digest) (bool, error) {
	return s.query(func(tx *bolt.Tx) (bool, error) {
		return hasParent(tx, findRepo(tx, name).trash(), hashOf(d)), nil
	})
}

// parentsTowardTag returns a few of the manifests that reference an item. If many indexes list a manifest, the result
// begins with the newest one that leads to a tag. The search for that index decrements the budget, and stops at zero.
func parentsTowardTag(tx *bolt.Tx, it item, budget *int) []hash {
	oldest := referencingManifests(tx, it.repo, hash(it.name))
	if it.kind != kindManifest || len(oldest) < maxParents {
		return oldest
	}

	reader := newImageReader(tx, it.repo)
	before := pastNewest

	for {
		keys := newestParents(tx, it.repo, hash(it.name), before, min(parentPage, *budget))
		if len(keys) == 0 {
			return oldest
		}
		*budget -= len(keys)
		before = keys[len(keys)-1]

		for _, k := range keys {
			parent := hash(k[createdBytes:])
			if reader.leadsToTag(parent) {
				// Dead ends must not use up the reasons before the search has followed this index.
				return append([]hash{parent}, oldest[:maxReasons-1]...)
			}
		}
	}
}

// maxParents limits how many of the manifests that reference an item are listed, for example in a ReferencedError.
const maxParents = 10

// referencingManifests lists up to maxParents manifests in a repository that reference h.
func referencingManifests(tx *bolt.Tx, repo repoID, h hash) []hash {
	manifests := keysBelow[hash](tx, tableNeeds, repo.key(string(h)), maxParents)
	for i, k := range manifests {
		manifests[i] = k[createdBytes:]
	}

	return manifests
}

// maxIndexes limits how many indexes are examined when a referrer is deleted, because the search blocks all other
// commands.
const maxIndexes = 10_000

// indexesOfBoth returns up to maxParents indexes that list both a referrer and its subject. Only such indexes prevent
// the referrer from being deleted. If there are too many indexes to examine, indexesOfBoth assumes, to be safe, that
// the first unexamined index lists the subject.
func indexesOfBoth(tx *bolt.Tx, repo repoID, referrer, subject hash) []hash {
	references := tx.Bucket(tableNeeds)

	var indexes []hash
	for i, k := range keysBelow[string](tx, tableNeeds, repo.key(string(referrer)), maxIndexes+1) {
		if len(indexes) == maxParents {
			break
		}

		if i == maxIndexes || references.Get(repo.key(string(subject), k)) != nil {
			indexes = append(indexes, hash(k[createdBytes:]))
		}
	}

	return indexes
}

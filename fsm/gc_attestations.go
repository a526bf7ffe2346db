package fsm

import (
	"bytes"
	"iter"

	"github.com/opencontainers/go-digest"
	bolt "go.etcd.io/bbolt"

	"pier/internal/oci"
)

// LeftoverAttestations iterates over the deletions that a sweep in the given cluster hour would leave undone. A sweep
// keeps every referrer for as long as its subject, but a BuildKit attestation describes one build, and belongs to that
// build's index. It is left over once its lease ends, no index lists it, and another build has attested the same
// platform. A platform thus never loses the last record of how it was built.
//
// The iterator yields an error only if the state can't be read.
func (s *State) LeftoverAttestations(hour uint32) iter.Seq2[DeleteManifest, error] {
	// Each page has one result, so that a lease which a client renews during the loop still counts.
	return s.queryPages("", func(tx *bolt.Tx, from string) (found []DeleteManifest, next string, err error) {
		cursor := tx.Bucket(tableDue).Cursor()
		examined := 0

		for k, _ := cursor.Seek([]byte(from)); k != nil && expiryHour(k) <= hour; k, _ = cursor.Next() {
			if len(found) > 0 || examined == iteratorPage {
				return found, string(k), nil
			}
			examined++

			it := parseItem(k[leaseBytes:])
			if name := nameIfLeftover(tx, it); name != "" && expiryHour(k) != revokedHour {
				found = append(found, DeleteManifest{Repo: name, Digest: hash(it.name).digest()})
			}
		}
		return found, "", nil
	})
}

// IsLeftover reports whether LeftoverAttestations would still yield a deletion. It fails only if the state can't be
// read.
func (s *State) IsLeftover(deletion DeleteManifest, hour uint32) (bool, error) {
	return s.query(func(tx *bolt.Tx) (bool, error) {
		it := linkItem(findRepo(tx, deletion.Repo), hashOf(deletion.Digest))
		it.kind = kindManifest

		return endsSoon(tx, it, hour+1) && nameIfLeftover(tx, it) != "", nil
	})
}

// nameIfLeftover returns the name of the item's repository if the item is an attestation that has outlived its index.
// It returns "" otherwise, and also if a record can't be read.
func nameIfLeftover(tx *bolt.Tx, it item) oci.Repo {
	if it.kind != kindManifest || it.repo.isTrash() || isReferenced(tx, it) {
		return ""
	}

	subject := attestedPlatform(tx, it.repo, hash(it.name))
	if subject == "" || !hasListedAttestation(tx, it.repo, subject) {
		return ""
	}

	repo, _, err := read[repoRecord](tx, tableRepos, it.repo.key())
	if err != nil || repo.Deleted != 0 {
		return ""
	}
	return repo.Name
}

// attestedPlatform returns the subject of the manifest h if that is a BuildKit attestation, and "" otherwise.
func attestedPlatform(tx *bolt.Tx, repo repoID, h hash) hash {
	record := tx.Bucket(tableManifests).Get(repo.key(string(h)))

	// A large record fails to decode here, and is no attestation.
	var manifest manifestRecord
	if decode(record, &manifest) != nil || !isAttachment(manifest) {
		return ""
	}
	if !hasPrefix(tx, tableKinds, artifactTypeKey(repo, manifest.Subject, oci.TypeBuildAttestation, h)) {
		return ""
	}
	return manifest.Subject
}

// hasListedAttestation reports whether an index lists one of the BuildKit attestations of a platform.
func hasListedAttestation(tx *bolt.Tx, repo repoID, platform hash) bool {
	if !hasParent(tx, repo, platform) {
		return false
	}

	keyPrefix := artifactTypeKey(repo, platform, oci.TypeBuildAttestation, "")
	cursor := tx.Bucket(tableKinds).Cursor()
	for k, _ := cursor.Seek(keyPrefix); bytes.HasPrefix(k, keyPrefix); k, _ = cursor.Next() {
		if hasParent(tx, repo, hash(k[len(keyPrefix):])) {
			return true
		}
	}
	return false
}

// OwnAttestations returns up to limit BuildKit attestations that are referrers, and that nothing but the given index
// keeps. The index may be in the trash. OwnAttestations fails only if the state can't be read.
func (s *State) OwnAttestations(name oci.Repo, index digest.Digest, limit int) ([]digest.Digest, error) {
	return s.query(func(tx *bolt.Tx) ([]digest.Digest, error) {
		repo := findRepo(tx, name)

		manifest, found, err := read[manifestRecord](tx, tableManifests, repo.key(string(hashOf(index))))
		if !found {
			manifest, _, err = read[manifestRecord](tx, tableManifests, repo.trash().key(string(hashOf(index))))
		}

		var own []digest.Digest
		for _, h := range manifest.Needs {
			if len(own) == limit || attestedPlatform(tx, repo, h) == "" {
				continue
			}

			indexes := len(referencingManifests(tx, repo, h)) + len(referencingManifests(tx, repo.trash(), h))
			if indexes == 1 && !hasTag(tx, repo, h) && !isPinned(tx, manifestItem(repo, h)) {
				own = append(own, h.digest())
			}
		}
		return own, err
	})
}

package fsm

import (
	"iter"

	bolt "go.etcd.io/bbolt"

	"pier/internal/oci"
)

// LeftoverAttestations iterates over the deletions that a sweep in the given cluster hour would leave undone. A sweep
// keeps every referrer for as long as its subject, but a BuildKit attestation describes one build, and belongs to that
// build's index. It is left over once its lease ends, no index lists it, and its platform belongs to another index.
//
// The iterator yields an error only if the state can't be read.
func (s *State) LeftoverAttestations(hour uint32) iter.Seq2[DeleteManifest, error] {
	// Each page has one result, so that a lease which a client renews during the loop still counts.
	return paginate("", func(from string) (found []DeleteManifest, next string, err error) {
		err = s.applier.view(func(tx *bolt.Tx) error {
			cursor := tx.Bucket(tableDue).Cursor()
			examined := 0

			for k, _ := cursor.Seek([]byte(from)); k != nil && expiryHour(k) <= hour; k, _ = cursor.Next() {
				if len(found) > 0 || examined == iteratorPage {
					next = string(k)
					return nil
				}
				examined++

				it := parseItem(k[leaseBytes:])
				if name := nameIfLeftover(tx, it); name != "" && expiryHour(k) != revokedHour {
					found = append(found, DeleteManifest{Repo: name, Digest: hash(it.name).digest()})
				}
			}
			return nil
		})

		return found, next, err
	})
}

// nameIfLeftover returns the name of the item's repository if the item is an attestation that has outlived its index.
// It returns "" otherwise, and also if a record can't be read.
func nameIfLeftover(tx *bolt.Tx, it item) oci.Repo {
	if it.kind != kindManifest || it.repo.isTrash() || isReferenced(tx, it) {
		return ""
	}

	manifest, _, err := read[manifestRecord](tx, tableManifests, it.repo.key(it.name))
	if err != nil || manifest.Subject == "" {
		return ""
	}

	typeKey := artifactTypeKey(it.repo, manifest.Subject, oci.TypeBuildAttestation, hash(it.name))
	if !hasPrefix(tx, tableKinds, typeKey) || !hasParent(tx, it.repo, manifest.Subject) {
		return ""
	}

	repo, _, err := read[repoRecord](tx, tableRepos, it.repo.key())
	if err != nil || repo.Deleted != 0 {
		return ""
	}
	return repo.Name
}

package fsm

import (
	"bytes"
	"context"
	"errors"
	"math"
	"slices"
	"time"

	"github.com/opencontainers/go-digest"
	bolt "go.etcd.io/bbolt"

	"pier/internal/boltfile"
	"pier/internal/oci"
	"pier/internal/wait"
)

// A manifest's body is stored apart from its record. This file reads bodies, checks them against their digests, and
// repairs those that are damaged.

// ManifestBody returns only the body of a manifest. It returns the same errors as Manifest.
func (s *State) ManifestBody(name oci.Repo, d digest.Digest) ([]byte, error) {
	return s.query(func(tx *bolt.Tx) ([]byte, error) {
		body, err := manifestBody(tx, name, d)
		if err != nil {
			// A missing body looks like a damaged one, so check whether the manifest exists at all.
			if _, infoErr := manifestInfo(tx, name, d); infoErr != nil {
				return nil, infoErr
			}
			return nil, err
		}

		return bytes.Clone(body), nil
	})
}

func manifestBody(tx *bolt.Tx, name oci.Repo, d digest.Digest) ([]byte, error) {
	return checkedBody(tx, findRepo(tx, name), name, d)
}

// checkedBody reads a manifest's body from location, which is the named repository or its trash. It returns a
// *DamagedManifestError if the body doesn't match the digest, or if the disk can't read it. The bytes are only valid
// during the transaction.
func checkedBody(tx *bolt.Tx, location repoID, name oci.Repo, d digest.Digest) ([]byte, error) {
	body := valueOf(tx, tableBodies, location.key(string(hashOf(d))))

	intact := false
	err := boltfile.Catch(func() error {
		intact = oci.MatchesDigest(body, d)
		return nil
	})
	if err != nil || !intact {
		return nil, &DamagedManifestError{Repo: name, Digest: d}
	}

	return body, nil
}

// copyBody returns a copy of a manifest's body. If the disk can't read the body, copyBody returns zeros instead of an
// error, because an error would stop this node every time it tries to apply the manifest's deletion.
func (c *change) copyBody(repo repoID, h hash, manifest manifestRecord) []byte {
	stored := c.get(tableBodies, repo.key(string(h)))

	var body []byte
	err := boltfile.Catch(func() error {
		body = bytes.Clone(stored)
		return nil
	})
	if err != nil {
		return make([]byte, manifest.Size)
	}

	return body
}

// locationsOf lists the repositories and trashes that store a manifest, including those of deleted repositories.
func locationsOf(tx *bolt.Tx, d digest.Digest) []repoID {
	var locations []repoID
	for _, k := range keysBelow[string](tx, tableRepos, nil, math.MaxInt) {
		repo := leadingRepo([]byte(k))
		locations = append(locations, repo, repo.trash())
	}

	h := string(hashOf(d))
	return slices.DeleteFunc(locations, func(id repoID) bool { return !hasPrefix(tx, tableBodies, id.key(h)) })
}

// IntactManifest searches all repositories and the trash for the body of a manifest, so that another node can repair
// its own copy. It returns ErrManifestUnknown if there is no intact body.
func (s *State) IntactManifest(d digest.Digest) ([]byte, error) {
	return s.query(func(tx *bolt.Tx) ([]byte, error) {
		for _, location := range locationsOf(tx, d) {
			if body, err := checkedBody(tx, location, "", d); err == nil {
				return bytes.Clone(body), nil
			}
		}

		return nil, ErrManifestUnknown
	})
}

// RepairManifest overwrites the body of a manifest wherever this node's state file stores it. It bypasses the Raft log,
// which is safe because the new body must match the digest. It returns ErrDigestInvalid if the body doesn't match, and
// the error of Damage if the whole state is damaged.
func (s *State) RepairManifest(d digest.Digest, body []byte) error {
	if err := s.Damage(); err != nil {
		return err
	}
	if !oci.MatchesDigest(body, d) {
		return oci.ErrDigestInvalid
	}

	s.applier.writing.Lock()
	defer s.applier.writing.Unlock()

	// bbolt allows only one write transaction at a time, so finish the open one first.
	s.applier.commit()

	// A compaction replays only the log, so its copy would keep the damaged body.
	defer s.applier.compaction.abandon(errCopyOutdated)

	s.applier.swap.RLock()
	defer s.applier.swap.RUnlock()

	return boltfile.Catch(func() error {
		return s.applier.db.Update(func(tx *bolt.Tx) error {
			for _, location := range locationsOf(tx, d) {
				if err := putLarge(tx, tableBodies, location.key(string(hashOf(d))), body); err != nil {
					return err
				}
			}
			return nil
		})
	})
}

// DamagedManifests verifies all manifests in this node's state file, including deleted ones, and calls found for each
// damaged one. If throttle is true, the scan sleeps after each batch for as long as the read took, to leave disk
// bandwidth for clients.
//
// DamagedManifests fails if found returns an error, if ctx is done, or if the manifests can't be listed.
func (s *State) DamagedManifests(ctx context.Context, throttle bool, found func(*DamagedManifestError) error) error {
	next := []byte{0}
	for next != nil {
		start := time.Now()
		err := s.applier.view(func(tx *bolt.Tx) (err error) {
			next, err = checkManifests(tx, next)
			return err
		})

		if throttle {
			_ = wait.Sleep(ctx, time.Since(start))
		}

		if damaged, ok := errors.AsType[*DamagedManifestError](err); ok {
			err = found(damaged)
		}
		if err != nil {
			return err
		}

		if err := ctx.Err(); err != nil {
			return err
		}
	}

	return nil
}

// checkManifests verifies about a megabyte of manifests, from the given key in tableBodies up to the first damaged
// one. It returns the key at which to continue, even if it also returns an error. That key is nil if there are no more
// manifests.
func checkManifests(tx *bolt.Tx, from []byte) (next []byte, err error) {
	remainingBytes := 1 << 20

	cursor := tx.Bucket(tableBodies).Cursor()
	for k, _ := cursor.Seek(from); k != nil; k, _ = cursor.Next() {
		if remainingBytes <= 0 {
			return bytes.Clone(k), nil
		}

		repo := leadingRepo(k)
		d := hash(k[repoBytes:]).digest()
		if body, err := checkedBody(tx, repo, "", d); err == nil {
			remainingBytes -= len(body)
			continue
		}

		rec, err := repoOf(tx, repo.live())
		if err != nil {
			return nil, err
		}

		isDeleted := repo.isTrash() || rec.Deleted != 0
		return append(bytes.Clone(k), 0), &DamagedManifestError{Repo: rec.Name, Digest: d, Deleted: isDeleted}
	}

	return nil, nil
}

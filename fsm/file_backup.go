package fsm

import (
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"io"

	bolt "go.etcd.io/bbolt"

	"pier/internal/oci"
)

// Checksum is the part of the standard library's hash.Hash that protects a copy of the state.
type Checksum interface {
	io.Writer
	Sum(prefix []byte) []byte
	Size() int
}

// OpenCopy returns a consistent copy of the state file, preceded by its checksum. The copy takes up space next to the
// state file until the caller closes it. OpenCopy fails if the state is empty, damaged or disputed, or if the copy
// can't be written.
func (s *State) OpenCopy(checksum Checksum) (io.ReadCloser, error) {
	_, file, err := s.applier.openOwn(checksum)
	return file, err
}

// Fingerprint returns a hash that changes whenever a repository's tags, manifests, referrers or set of blobs change.
// Pulls, leases and the trash don't affect it. It decodes no records, and fails only if the state can't be read.
func (s *State) Fingerprint(name oci.Repo) ([]byte, error) {
	return s.query(func(tx *bolt.Tx) ([]byte, error) {
		repo := findRepo(tx, name).key()
		sum := sha256.New()

		var entry []byte
		for i, table := range [][]byte{tableTags, tableManifests, tableReferrers, tableLinks} {
			cursor := tx.Bucket(table).Cursor()
			for k, v := cursor.Seek(repo); bytes.HasPrefix(k, repo); k, v = cursor.Next() {
				if bytes.Equal(table, tableLinks) {
					v = nil // The value is a lease.
				} else if bytes.Equal(v, largeMark) {
					v = valueOf(tx, table, k)
				}

				entry = append(entry[:0], byte(i))
				entry = binary.AppendUvarint(entry, uint64(len(k)))
				entry = binary.AppendUvarint(entry, uint64(len(v)))
				entry = append(entry, k...)
				entry = append(entry, v...)
				sum.Write(entry)
			}
		}

		return sum.Sum(nil), nil
	})
}

package store

import (
	"encoding/binary"
	"encoding/json"
	"errors"
	"hash/crc32"
	"io"
	"os"
	"slices"
	"syscall"

	"github.com/opencontainers/go-digest"

	"pier/internal/disk"
)

// The checksums of a large blob's pieces are stored in checksums/, so that after a restart a reader has to check only
// the pieces that it reads. Stored checksums are hints, and aren't fsynced. The store ignores them if they are damaged
// or were computed for another file. If a piece doesn't match, the store hashes the whole blob to find out whether it
// is really damaged.

const (
	// defaultLargeSize is the minimum size in bytes of a blob whose checksums are stored. Hashing a smaller blob again
	// takes less than 0.1 seconds.
	defaultLargeSize = 64 << 20

	// maxRecord is the most bytes that readRecord reads, which is enough for the checksums of a 5 TB blob.
	maxRecord = 64 << 20
)

// storedChecksums is the JSON content of a file in checksums/.
type storedChecksums struct {
	Digest  digest.Digest
	Version fileVersion
	Sums    []uint32
}

// saveChecksums stores the checksums of a verified file if the file is large. It ignores failures, which only mean that
// the file is hashed again after a restart.
func (s *files) saveChecksums(d digest.Digest, version fileVersion, sums []uint32) {
	if version.Size < s.largeSize || slices.Equal(s.loadChecksums(d, version), sums) {
		return
	}

	path := s.pathIn("checksums", d)
	err := writeRecord(path, storedChecksums{Digest: d, Version: version, Sums: sums})

	// The blob may have been removed while its checksums were being written.
	if err != nil || s.isMissing(d) {
		_ = os.Remove(path)
	}
}

// loadChecksums returns the stored checksums for the given version of a blob's file, or nil if there are no valid ones.
func (s *files) loadChecksums(d digest.Digest, version fileVersion) []uint32 {
	if version.Size < s.largeSize {
		return nil
	}

	var stored storedChecksums
	if !readRecord(s.pathIn("checksums", d), &stored) {
		return nil
	}

	sameFile := stored.Digest == d && stored.Version == version
	if !sameFile || len(stored.Sums) != pieces(version.Size) {
		return nil
	}

	return stored.Sums
}

// removeUnusedChecksums removes the checksums of blobs that are gone, for example after a crash.
func (s *files) removeUnusedChecksums() {
	blobs, _ := s.list("checksums") // If this fails, it is retried at the next startup.
	for path, d := range blobs {
		if s.isMissing(d) {
			_ = os.Remove(path)
		}
	}
}

// pieces returns the number of pieces, and therefore of checksums, in a file of size bytes.
func pieces(size int64) int { return int((size + pieceSize - 1) / pieceSize) }

// writeRecord replaces a file with the JSON encoding of v, preceded by its CRC-32. It doesn't fsync the file.
func writeRecord(path string, v any) error {
	payload, err := json.Marshal(v)
	if err != nil {
		return err
	}

	record := binary.BigEndian.AppendUint32(nil, crc32.ChecksumIEEE(payload))
	record = append(record, payload...)

	f, err := disk.Create(path)
	if err != nil {
		return err
	}

	_, err = f.Write(record)
	return errors.Join(err, f.Close())
}

// readRecord reads a file written by writeRecord, and decodes its content into v. It returns false if the file is
// missing or damaged.
func readRecord(path string, v any) bool {
	f, err := openPath(path, os.O_RDONLY|syscall.O_NOFOLLOW)
	if err != nil {
		return false
	}
	defer func() { _ = f.Close() }()

	record, err := io.ReadAll(io.LimitReader(f, maxRecord))
	if err != nil || len(record) <= crc32.Size {
		return false
	}

	payload := record[crc32.Size:]
	if binary.BigEndian.Uint32(record) != crc32.ChecksumIEEE(payload) {
		return false
	}

	return json.Unmarshal(payload, v) == nil
}

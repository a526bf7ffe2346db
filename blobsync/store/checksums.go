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

// The checksums of a large blob's pieces are stored in checksums/, so that after a restart a reader checks only the
// pieces that it reads. These files are hints, and aren't synced. The store ignores one that is damaged or was made for
// another file. If a piece doesn't match, the digest decides whether the blob is damaged.

const (
	// defaultLargeSize is the size of the smallest blob with stored checksums. A smaller one is hashed within 0.1 s.
	defaultLargeSize = 64 << 20
	// maxRecord bounds a file that readRecord reads. It is enough for a blob of 5 TB.
	maxRecord = 64 << 20
)

// storedChecksums is the record in a file in checksums/.
type storedChecksums struct {
	Digest  digest.Digest
	Version fileVersion
	Sums    []uint32
}

// saveChecksums stores the checksums of a large, verified file. After a failure, the next process hashes the file.
func (s *files) saveChecksums(d digest.Digest, version fileVersion, sums []uint32) {
	if version.Size < s.largeSize || slices.Equal(s.loadChecksums(d, version), sums) {
		return
	}
	path := s.pathIn("checksums", d)
	if writeRecord(path, storedChecksums{d, version, sums}) != nil || s.isMissing(d) { // it may have just been moved
		_ = os.Remove(path)
	}
}

// loadChecksums returns the stored checksums of this version of a blob's file, or nil.
func (s *files) loadChecksums(d digest.Digest, version fileVersion) []uint32 {
	var got storedChecksums
	if version.Size < s.largeSize || !readRecord(s.pathIn("checksums", d), &got) ||
		got.Digest != d || got.Version != version || len(got.Sums) != pieces(version.Size) {
		return nil
	}
	return got.Sums
}

// removeUnusedChecksums removes the checksums of blobs that are gone, for example after a crash.
func (s *files) removeUnusedChecksums() {
	blobs, _ := s.list("checksums") // the next start tries again
	for path, d := range blobs {
		if s.isMissing(d) {
			_ = os.Remove(path)
		}
	}
}

// pieces returns the number of checksums for size bytes.
func pieces(size int64) int { return int((size + pieceSize - 1) / pieceSize) }

// writeRecord replaces a file with the CRC-32 of v's JSON, followed by the JSON. It doesn't sync the file.
func writeRecord(path string, v any) error {
	data, err := json.Marshal(v)
	if err != nil {
		return err
	}
	f, err := disk.Create(path)
	if err != nil {
		return err
	}
	_, err = f.Write(append(binary.BigEndian.AppendUint32(nil, crc32.ChecksumIEEE(data)), data...))
	return errors.Join(err, f.Close())
}

// readRecord reads a file of writeRecord into v. It returns false if the file is missing or damaged.
func readRecord(path string, v any) bool {
	f, err := openPath(path, os.O_RDONLY|syscall.O_NOFOLLOW)
	if err != nil {
		return false
	}
	defer func() { _ = f.Close() }()
	data, err := io.ReadAll(io.LimitReader(f, maxRecord))
	return err == nil && len(data) > crc32.Size &&
		binary.BigEndian.Uint32(data) == crc32.ChecksumIEEE(data[crc32.Size:]) && json.Unmarshal(data[crc32.Size:], v) == nil
}

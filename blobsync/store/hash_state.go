package store

import (
	"encoding"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"

	"github.com/opencontainers/go-digest"

	"pier/internal/disk"
)

const (
	// hashStateSuffix follows the name of an upload's file in the name of its stored hash state.
	hashStateSuffix = ".hash"
	// hashStateInterval is the number of bytes between two stored states, in units of files.largeSize. Each state costs an
	// fsync, and after a restart the bytes since the last state are read again.
	hashStateInterval = 4
)

// hashState is the stored hash of the first Length bytes of an upload. It is written only after these bytes were
// synced, and removed before they change. So it is either right or unreadable after a power cut.
type hashState struct {
	Upload    string // the name of the upload's file
	Algorithm digest.Algorithm
	Length    int64
	Hash      []byte
	Sums      []uint32
}

// saveHash syncs the upload's file, and then stores its hash state. After an ErrLost, the caller must remove the file.
func (u *Upload) saveHash(file *appender) error {
	if err := file.wait(); err != nil {
		return err
	}
	if err := u.s.Disk.Do(0, func() error { return u.s.fsync(file.f) }); err != nil {
		return fmt.Errorf("%w: %w", ErrLost, disk.Wrap(err))
	}
	h, path := u.hashes[u.algorithm], u.path()+hashStateSuffix
	state, err := h.Hash().(encoding.BinaryMarshaler).MarshalBinary()
	if err != nil || writeRecord(path, hashState{u.name, u.algorithm, h.length, state, h.sums}) != nil || u.hasEnded() {
		_ = os.Remove(path) // without a state, the next process reads all bytes
	}
	return nil
}

// removeHash removes the stored hash state durably.
func (u *Upload) removeHash() error {
	if err := os.Remove(u.path() + hashStateSuffix); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return u.s.syncPath(u.s.path("uploads"))
}

// loadHash returns the stored hash state and its algorithm. Without a valid state, it returns an empty hash of the
// fallback.
func (u *Upload) loadHash(fallback digest.Algorithm) (*hasher, digest.Algorithm, error) {
	var got hashState
	if !readRecord(u.path()+hashStateSuffix, &got) {
		return newHasher(fallback), fallback, nil
	}
	if got.Upload == u.name && got.Algorithm.Available() && got.Length <= u.size && len(got.Sums) == pieces(got.Length) {
		h := newHasher(got.Algorithm)
		if h.length, h.sums = got.Length, got.Sums; h.Hash().(encoding.BinaryUnmarshaler).UnmarshalBinary(got.Hash) == nil {
			return h, got.Algorithm, nil
		}
	}
	return newHasher(fallback), fallback, u.removeHash() // it could look valid when the file has grown
}

// resumeHash makes sure that the upload has a hash of all its bytes. After a restart it continues the stored state with
// the rest of the file, or hashes the whole file with the fallback.
func (u *Upload) resumeHash(fallback digest.Algorithm) error {
	if u.hashes[u.algorithm] != nil {
		return nil
	}
	h, algorithm, err := u.loadHash(fallback)
	if err == nil {
		err = u.hashRest(h)
	}
	if err != nil {
		return err
	}
	u.hashes[algorithm] = h
	u.mu.Lock()
	defer u.mu.Unlock()
	u.algorithm = algorithm
	return nil
}

// hashRest reads the bytes that h lacks from the disk.
func (u *Upload) hashRest(h *hasher) error {
	f, err := u.open()
	if err != nil {
		return err
	}
	defer func() { _ = f.Close() }()
	u.s.dropPageCache(f)
	rest := u.size - h.length
	if _, err := io.CopyN(h, io.NewSectionReader(f, h.length, rest), rest); err != nil {
		return fmt.Errorf("hash the upload: %w", err)
	}
	return nil
}

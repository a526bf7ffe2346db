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
	// hashStateSuffix is the extension of the file that stores an upload's hashState, next to the upload's own file.
	hashStateSuffix = ".hash"

	// hashStateInterval is how much data an upload receives between two checkpoints of its hash, in multiples of
	// files.largeSize. Each checkpoint costs an fsync, and a restart rereads the data since the last checkpoint.
	hashStateInterval = 4
)

// hashState is a checkpoint of the hash of an upload's first Length bytes, which saves rereading them after a restart.
// The checkpoint is written only after those bytes were fsynced, and removed before they change. So after a power
// failure it is either correct or unreadable.
type hashState struct {
	Upload    string // the name of the upload's file
	Algorithm digest.Algorithm
	Length    int64
	Hash      []byte   // the marshaled internal state of the hash function
	Sums      []uint32 // the checksum of each piece
}

// saveHash fsyncs the upload's file, and then stores its hash state. After ErrLost, the caller must remove the file.
func (u *Upload) saveHash(file *appender) error {
	if err := file.wait(); err != nil {
		return err
	}

	err := u.s.Disk.Do(0, func() error { return u.s.fsync(file.f) })
	if err != nil {
		return fmt.Errorf("%w: %w", ErrLost, disk.Wrap(err))
	}

	// The upload can go on without a stored state. It then has to be hashed from the beginning after a restart.
	path := u.path() + hashStateSuffix
	err = u.writeHashState(path)
	if err != nil || u.hasEnded() {
		_ = os.Remove(path)
	}

	return nil
}

func (u *Upload) writeHashState(path string) error {
	h := u.hashes[u.algorithm]
	marshaled, err := h.Hash().(encoding.BinaryMarshaler).MarshalBinary()
	if err != nil {
		return err
	}

	return writeRecord(path, hashState{
		Upload:    u.name,
		Algorithm: u.algorithm,
		Length:    h.length,
		Hash:      marshaled,
		Sums:      h.sums,
	})
}

// removeHash durably removes the stored hash state.
func (u *Upload) removeHash() error {
	err := os.Remove(u.path() + hashStateSuffix)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}

	return u.s.syncPath(u.s.path("uploads"))
}

// loadHash returns a hasher that continues from the stored hash state, and its algorithm. If there is no valid state,
// it returns a new hasher for the fallback algorithm.
func (u *Upload) loadHash(fallback digest.Algorithm) (*hasher, digest.Algorithm, error) {
	var state hashState
	if !readRecord(u.path()+hashStateSuffix, &state) {
		return newHasher(fallback), fallback, nil
	}

	if h := u.restoreHasher(state); h != nil {
		return h, state.Algorithm, nil
	}

	// Remove the invalid state, because it could look valid once the file has grown.
	return newHasher(fallback), fallback, u.removeHash()
}

// restoreHasher returns the hasher that state describes, or nil if state is invalid for this upload.
func (u *Upload) restoreHasher(state hashState) *hasher {
	matchesUpload := state.Upload == u.name && state.Length <= u.size
	wellFormed := state.Algorithm.Available() && len(state.Sums) == pieces(state.Length)
	if !matchesUpload || !wellFormed {
		return nil
	}

	h := newHasher(state.Algorithm)
	h.length = state.Length
	h.sums = state.Sums

	if err := h.Hash().(encoding.BinaryUnmarshaler).UnmarshalBinary(state.Hash); err != nil {
		return nil
	}

	return h
}

// resumeHash makes sure that the upload has a running hash of all its bytes. After a restart, it continues from the
// stored hash state, or hashes the whole file with the fallback algorithm if no state was stored.
func (u *Upload) resumeHash(fallback digest.Algorithm) error {
	if u.hashes[u.algorithm] != nil {
		return nil
	}

	h, algorithm, err := u.loadHash(fallback)
	if err != nil {
		return err
	}

	if err := u.hashRest(h); err != nil {
		return err
	}
	u.hashes[algorithm] = h

	u.mu.Lock()
	defer u.mu.Unlock()
	u.algorithm = algorithm

	return nil
}

// hashRest feeds h the part of the upload that it hasn't hashed yet. It reads from the disk, not from the page cache.
func (u *Upload) hashRest(h *hasher) error {
	f, err := u.open()
	if err != nil {
		return err
	}
	defer func() { _ = f.Close() }()

	u.s.dropPageCache(f)

	remaining := u.size - h.length
	if _, err := io.CopyN(h, io.NewSectionReader(f, h.length, remaining), remaining); err != nil {
		return fmt.Errorf("hash the upload: %w", err)
	}

	return nil
}

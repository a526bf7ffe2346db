package store

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/opencontainers/go-digest"
)

// commitFile makes a whole, verified file a blob. If the blob exists, the file is removed instead. After an ErrLost,
// the caller must remove the file.
func (s *Store) commitFile(path string, d digest.Digest, h *hasher) error {
	large := h.length > maxUnsyncedSize
	if large {
		if err := s.syncPath(path); err != nil {
			return err
		}
	}
	version, err := versionOf(os.Stat(path))
	if err != nil {
		return err
	}
	waiting, err := s.install(path, d, h.length)
	if errors.Is(err, fs.ErrExist) {
		if err := s.removeDamaged(d); err != nil {
			return err
		}
		waiting, err = s.install(path, d, h.length)
	}
	if errors.Is(err, fs.ErrExist) {
		return os.Remove(path)
	}
	if err != nil {
		return err
	}
	s.remember(d, version, h.sums)
	if large || waiting > maxUnsynced {
		if s.sync(d); s.isMissing(d) {
			return ErrLost
		}
	}
	return nil
}

// install moves a file to its blob's name, and returns the number of unsynced blobs. If the blob exists, it returns
// fs.ErrExist.
func (s *Store) install(path string, d digest.Digest, size int64) (waiting int, err error) {
	final := s.blobPath(d)
	s.mu.Lock()
	defer s.mu.Unlock()
	if _, err := os.Lstat(final); !errors.Is(err, fs.ErrNotExist) {
		return 0, cmp.Or(err, fs.ErrExist)
	}
	s.serial++
	s.unsynced[d] = s.serial
	err = os.MkdirAll(filepath.Dir(final), 0o700)
	if mark := s.pathIn("unsynced", d); err == nil && os.Link(path, mark) != nil {
		err = createFile(mark) // a link is faster, but some file systems have none
	}
	if err == nil {
		err = os.Rename(path, final)
	}
	if err != nil {
		return 0, fmt.Errorf("store %s: %w", d, noSpace(err))
	}
	s.count(1, size)
	return len(s.unsynced), nil
}

// removeDamaged moves a blob's file to quarantine if it is damaged. It returns an error if the damaged file stays.
func (s *Store) removeDamaged(d digest.Digest) error {
	f, err := s.Open(d)
	if err == nil {
		return f.Close()
	}
	if _, moved := errors.AsType[*DamagedError](err); moved || errors.Is(err, ErrUnknown) {
		return nil
	}
	return err
}

// Commit checks the digest, makes the upload a blob and returns its size. After an ErrDigestMismatch, the client can
// continue the upload. A repeated Commit with the same digest succeeds.
func (u *Upload) Commit(ctx context.Context, d digest.Digest) (int64, error) {
	if err := d.Validate(); err != nil {
		return 0, fmt.Errorf("%w: %w", ErrDigestMismatch, err)
	}
	if err := u.lock(); err != nil {
		return 0, err
	}
	defer u.unlock()
	if u.committed != "" && u.committed != d {
		return 0, ErrUploadUnknown
	}
	if u.committed != "" {
		u.setTarget(d) // protects the file from SetAside, since the blob may have been deleted from all repositories
		if _, err := u.s.Stat(d); errors.Is(err, ErrUnknown) {
			return 0, ErrUploadUnknown
		}
		return u.Size(), nil
	}
	h, err := u.check(d)
	if err == nil {
		err = ctx.Err()
	}
	if err == nil {
		u.setTarget(d)
		err = u.s.commitFile(u.path(), d, h)
	}
	if errors.Is(err, ErrLost) {
		u.remove()
		return 0, err
	}
	u.mu.Lock()
	defer u.mu.Unlock()
	if err != nil && u.gone {
		return 0, ErrUploadUnknown
	}
	if err != nil {
		return 0, err
	}
	u.committed, u.hashes, u.lastUsed = d, nil, u.s.cfg.Now()
	return u.size, nil
}

// check returns the hasher of the upload's bytes, or ErrDigestMismatch if their digest isn't d.
func (u *Upload) check(d digest.Digest) (*hasher, error) {
	h, err := u.hash(d.Algorithm())
	if err != nil {
		return nil, err
	}
	if h.Digest() == d {
		return h, nil
	}
	if repeated, err := u.keepLast(d); err != nil {
		return nil, fmt.Errorf("look for a repeated body: %w", noSpace(err))
	} else if repeated {
		return u.check(d)
	}
	return nil, fmt.Errorf("%w: the digest of the %d bytes is %s", ErrDigestMismatch, u.Size(), h.Digest())
}

package store

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"sync"

	"github.com/opencontainers/go-digest"
)

// commitFile fsyncs a whole, verified file and renames it to its blob's name. If the blob exists, the file is removed
// instead. After an ErrLost, the caller must remove the file.
func (s *Store) commitFile(f *os.File, d digest.Digest, h *hasher) error {
	if err := s.sync.file(f); err != nil {
		return err
	}
	// This is done before the lock, since verifying a large file would delay the other blobs of its folder.
	if err := s.removeDamaged(d); err != nil {
		return err
	}
	final := s.blobPath(d)
	dir := filepath.Dir(final)
	defer s.lockFolder(dir)()
	if err := s.sync.makeFolder(dir); err != nil {
		return err
	}
	_, err := os.Lstat(final)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("look for %s: %w", d, err)
	}
	if err == nil {
		// The blob may be from a process that was killed before it synced the folder.
		if err := s.sync.folder(dir); err != nil {
			return fmt.Errorf("make %s durable: %w", d, noSpace(err))
		}
		return os.Remove(f.Name())
	}
	s.hidden.Store(d, true)
	defer s.hidden.Delete(d)
	if err := os.Rename(f.Name(), final); err != nil {
		return fmt.Errorf("rename the file of %s: %w", d, noSpace(err))
	}
	if err := s.sync.folder(dir); err != nil {
		// After a failed fsync the name may or may not be on the disk.
		return errors.Join(fmt.Errorf("%w: make %s durable: %w", ErrLost, d, noSpace(err)), os.Remove(final))
	}
	if version, err := versionOf(f); err == nil {
		s.remember(d, version, h.sums)
	}
	s.count(1, h.length)
	return nil
}

// lockFolder makes the caller the only one to add a file to a folder, until it calls the returned function.
func (s *Store) lockFolder(dir string) (unlock func()) {
	lock, _ := s.commits.LoadOrStore(dir, new(sync.Mutex))
	lock.(*sync.Mutex).Lock()
	return lock.(*sync.Mutex).Unlock
}

// removeDamaged moves a blob's file to quarantine if it is damaged. It returns an error if the damaged file stays.
func (s *Store) removeDamaged(d digest.Digest) (err error) {
	for range 2 {
		var f *File
		if f, err = s.Open(d); err == nil {
			return f.Close()
		}
		if errors.Is(err, ErrUnknown) {
			return nil
		}
		if _, damaged := errors.AsType[*DamagedError](err); !damaged {
			return err
		}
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
	var f *os.File
	if err == nil {
		f, err = u.open()
	}
	if err == nil {
		u.setTarget(d)
		err = u.s.commitFile(f, d, h)
		_ = f.Close() // fsync has reported all errors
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
	got := digest.NewDigest(d.Algorithm(), h)
	if got == d {
		return h, nil
	}
	if repeated, err := u.keepLast(d); err != nil {
		return nil, fmt.Errorf("look for a repeated body: %w", noSpace(err))
	} else if repeated {
		return u.check(d)
	}
	return nil, fmt.Errorf("%w: the digest of the %d bytes is %s", ErrDigestMismatch, u.Size(), got)
}

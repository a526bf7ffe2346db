package store

import (
	"errors"
	"fmt"
	"os"
	"time"

	"github.com/opencontainers/go-digest"

	"pier/internal/disk"
)

// appender appends to the file of an upload or a download, within the disk's free space and write budget.
type appender struct {
	s         *Store
	f         *os.File
	writer    *disk.Writer // created by the first write
	allowance int64        // how many bytes may be written before the free space is checked again
}

// write writes p at offset, which must be the end of the file. Before the first write, and again after every
// UploadSpace bytes, it checks that the disk can take the number of bytes given by needed. After ErrLost, the caller
// must remove the file.
func (a *appender) write(p []byte, offset, needed int64) (int, error) {
	if a.allowance < int64(len(p)) {
		if err := a.s.Accepts(needed); err != nil {
			return 0, err
		}
		a.allowance = UploadSpace
	}
	a.allowance -= int64(len(p))

	if a.writer == nil {
		a.writer = a.s.Disk.Writer(a.f, offset)
	}

	n, err := a.writer.Write(p)
	if err != nil {
		// The loss of earlier bytes takes precedence, because it makes the whole file useless.
		if lostErr := a.wait(); lostErr != nil {
			return n, lostErr
		}
		return n, disk.Wrap(err)
	}

	return n, nil
}

// wait waits for the background writes to the file. If any write has failed, wait returns ErrLost, and the caller must
// remove the file.
func (a *appender) wait() error {
	if a.writer == nil {
		return nil
	}

	if err := a.writer.Wait(); err != nil {
		return fmt.Errorf("%w: %w", ErrLost, disk.Wrap(err))
	}

	return nil
}

// Commit checks that the upload's content has the digest d, and turns the upload into a blob. Repeating a Commit with
// the same digest succeeds. The caller must hold the upload's Lock, and should call Linked afterwards.
//
// Commit returns ErrDigestMismatch if the digest is wrong, in which case the client can continue the upload. Commit
// returns ErrUploadUnknown if the upload was removed, ErrLost if the disk lost the data, and disk.ErrNoSpace if the
// disk is full.
func (u *Upload) Commit(d digest.Digest) error {
	if err := d.Validate(); err != nil {
		return fmt.Errorf("%w: %w", ErrDigestMismatch, err)
	}
	if u.digest != "" {
		return u.repeatCommit(d)
	}

	h, err := u.check(d)
	if err != nil {
		return err
	}
	if !u.setDigest(d) {
		return ErrUploadUnknown
	}

	if err := u.storeAsBlob(d, h); err != nil {
		u.setDigest("")
		if errors.Is(err, ErrLost) {
			_ = u.Cancel()
		}
		return err
	}

	u.hashes = nil
	if u.size >= u.s.largeSize {
		_ = os.Remove(u.path() + hashStateSuffix)
	}

	// A concurrent download of the same blob may have marked it as cached in the meantime.
	err = u.s.Cache.Keep(d)

	u.mu.Lock()
	defer u.mu.Unlock()
	u.end(d)

	return err
}

// repeatCommit handles a Commit of an upload that is already committed.
func (u *Upload) repeatCommit(d digest.Digest) error {
	if u.digest != d {
		return ErrUploadUnknown
	}

	// The blob may have been deleted from all repositories since the first commit. Protect its file from garbage
	// collection again, and only then check that it still exists.
	uploadExists := u.setDigest(d)
	if !uploadExists || u.s.isMissing(d) {
		return ErrUploadUnknown
	}

	return nil
}

// storeAsBlob moves the upload's verified file into blobs/.
func (u *Upload) storeAsBlob(d digest.Digest, h *hasher) error {
	// If the blob already exists, the existing file takes the upload's place, so it must not be evicted any more.
	if err := u.s.Cache.Keep(d); err != nil {
		return err
	}

	return u.s.commitFile(u.path(), d, h)
}

// setDigest marks the upload as committed, which protects it from Cancel, and the blob's file from Aside.Hide. An empty
// digest reopens the upload. setDigest returns false if the upload has been removed.
func (u *Upload) setDigest(d digest.Digest) bool {
	u.mu.Lock()
	defer u.mu.Unlock()

	// A repeated Commit must not keep the upload from expiring.
	if u.isOpen() {
		u.lastUsed = time.Now()
	}

	u.digest = d
	if u.gone {
		return false
	}

	u.s.Uploads.unlinked[u] = true
	return true
}

// check verifies that the upload's content has the digest d, and returns the hasher that computed it. It returns
// ErrDigestMismatch if the content has another digest.
func (u *Upload) check(d digest.Digest) (*hasher, error) {
	algorithm := d.Algorithm()
	if err := u.resumeHash(algorithm); err != nil {
		return nil, err
	}

	h := u.hashes[algorithm]
	if h == nil {
		h = newHasher(algorithm)
		if err := u.hashRest(h); err != nil {
			return nil, err
		}
		u.hashes[algorithm] = h
	}
	if h.Digest() == d {
		return h, nil
	}

	// The client may have sent the whole blob again after an interrupted request.
	f, err := u.open()
	if err != nil {
		return nil, err
	}
	defer func() { _ = f.Close() }()

	repeated, err := u.keepRepeatedBody(f, d)
	if err != nil {
		return nil, fmt.Errorf("check whether the client sent the whole blob again: %w", disk.Wrap(err))
	}
	if repeated {
		return u.check(d)
	}

	return nil, fmt.Errorf("%w: the digest of the %d uploaded bytes is %s", ErrDigestMismatch, u.size, h.Digest())
}

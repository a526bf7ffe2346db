package store

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"time"

	"github.com/opencontainers/go-digest"

	"pier/internal/disk"
)

// appender is the open file of an upload or a download.
type appender struct {
	s         *Store
	f         *os.File
	writer    *disk.Writer // nil before the first write
	allowance int64        // bytes to write before the next Store.Accepts
}

// write writes p at the file's end, which is at. First, and after each UploadSpace bytes, it makes sure that the disk
// accepts need bytes. It returns the errors of wait too.
func (g *appender) write(p []byte, at, need int64) (int, error) {
	if g.allowance < int64(len(p)) {
		if err := g.s.Accepts(need); err != nil {
			return 0, err
		}
		g.allowance = UploadSpace
	}
	g.allowance -= int64(len(p))
	if g.writer == nil {
		g.writer = g.s.Disk.Writer(g.f, at)
	}
	n, err := g.writer.Write(p)
	if err != nil {
		err = cmp.Or(g.wait(), disk.Wrap(err))
	}
	return n, err
}

// wait waits until the disk has written the bytes that it was given. After an ErrLost, the caller must remove the file.
func (g *appender) wait() error {
	if g.writer == nil {
		return nil
	}
	if err := g.writer.Wait(); err != nil {
		return fmt.Errorf("%w: %w", ErrLost, disk.Wrap(err))
	}
	return nil
}

// Commit checks the digest and makes the upload a blob. After an ErrDigestMismatch, the client can continue the upload.
// A repeated Commit with the same digest succeeds. It returns ErrUploadUnknown if the upload was removed, ErrLost if
// the disk lost the bytes, and disk.ErrNoSpace if the disk is full.
func (u *Upload) Commit(d digest.Digest) error {
	if err := d.Validate(); err != nil {
		return fmt.Errorf("%w: %w", ErrDigestMismatch, err)
	}
	if u.digest != "" { // the blob may have been deleted from all repositories since
		if u.digest != d || !u.setDigest(d) || u.s.isMissing(d) {
			return ErrUploadUnknown
		}
		return nil
	}
	h, err := u.check(d)
	if err != nil {
		return err
	}
	if !u.setDigest(d) {
		return ErrUploadUnknown
	}
	if err = u.s.Cache.Keep(d); err == nil { // else a cached file could take the upload's place, and be evicted
		err = u.s.commitFile(u.path(), d, h)
	}
	if err != nil {
		if u.setDigest(""); errors.Is(err, ErrLost) {
			_ = u.Cancel()
		}
		return err
	}
	u.hashes = nil
	if u.size >= u.s.largeSize {
		_ = os.Remove(u.path() + hashStateSuffix)
	}
	err = u.s.Cache.Keep(d) // a download for the cache may have ended meanwhile
	u.mu.Lock()
	defer u.mu.Unlock()
	u.end(d)
	return err
}

// setDigest protects the upload from Cancel, and the blob's file from Aside.Hide. An empty digest opens the upload
// again. It returns false if the upload was removed.
func (u *Upload) setDigest(d digest.Digest) bool {
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.isOpen() { // a repeated Commit doesn't keep the upload from expiring
		u.lastUsed = time.Now()
	}
	u.digest, u.linked = d, false
	return !u.gone
}

// check returns the hasher of the upload's bytes, or ErrDigestMismatch if their digest isn't d.
func (u *Upload) check(d digest.Digest) (*hasher, error) {
	if err := u.resumeHash(d.Algorithm()); err != nil {
		return nil, err
	}
	h := u.hashes[d.Algorithm()]
	if h == nil {
		h = newHasher(d.Algorithm())
		if err := u.hashRest(h); err != nil {
			return nil, err
		}
		u.hashes[d.Algorithm()] = h
	}
	if h.Digest() == d {
		return h, nil
	}
	f, err := u.open()
	if err != nil {
		return nil, err
	}
	defer func() { _ = f.Close() }()
	if repeated, err := u.keepRepeatedBody(f, d); err != nil {
		return nil, fmt.Errorf("look for a repeated body: %w", disk.Wrap(err))
	} else if repeated {
		return u.check(d)
	}
	return nil, fmt.Errorf("%w: the digest of the %d bytes is %s", ErrDigestMismatch, u.size, h.Digest())
}

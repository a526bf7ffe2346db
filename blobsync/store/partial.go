package store

import (
	"context"
	"errors"
	"fmt"
	"hash"
	"io"
	"os"
	"sync"
	"syscall"

	"github.com/opencontainers/go-digest"

	"pier/internal/disk"
)

// Partial is a blob that is being downloaded. A single goroutine writes the blob by calling Resume, then Write, then
// Finish or Flush, and finally End. Any number of goroutines may read the bytes received so far, which are unverified
// until Finish succeeds. The file stays open until Close.
type Partial struct {
	appender
	d        digest.Digest
	blobSize int64
	removed  bool // whether the file has been discarded

	mu    sync.Mutex
	found int64         // how many bytes an earlier download or a tailed upload left in the file
	hash  *hasher       // the running hash of the bytes received
	grown chan struct{} // closed when more bytes arrive or the download ends
	ended bool
	err   error // the error that was passed to End
}

// Partials manages the unfinished downloads in the fetches/ directory.
type Partials struct {
	s *Store

	// hashes maps the digest of each failed download to its hasher, so that a retry doesn't have to reread the file.
	hashes sync.Map
}

// New starts the download of a blob of size bytes, or continues an earlier download. Call Resume before the first
// Write. New returns disk.ErrNoSpace if the disk is full, and disk.ErrFaulty if the disk refuses writes.
func (ps *Partials) New(d digest.Digest, size int64) (*Partial, error) {
	if err := d.Validate(); err != nil {
		return nil, err
	}
	if err := ps.s.Disk.Fault(); err != nil {
		return nil, err
	}

	f, found, err := openPartial(ps.s.pathIn("fetches", d), size)
	if err != nil {
		return nil, fmt.Errorf("start downloading %s: %w", d, ps.s.Disk.Wrap(err))
	}

	p := &Partial{
		s:        ps.s,
		f:        f,
		d:        d,
		blobSize: size,
		found:    found,
		hash:     newHasher(d.Algorithm()),
		grown:    make(chan struct{}),
	}

	earlier, ok := ps.hashes.LoadAndDelete(d)
	if ok && earlier.(hasher).length <= found {
		*p.hash = earlier.(hasher)
	}

	return p, nil
}

// Discard removes what an earlier download of a blob has left, so that New starts from the beginning. It fails if the
// digest is invalid or the file can't be removed.
func (ps *Partials) Discard(d digest.Digest) error {
	if err := d.Validate(); err != nil {
		return err
	}

	ps.hashes.Delete(d)
	if err := os.Remove(ps.s.pathIn("fetches", d)); err != nil && !errors.Is(err, os.ErrNotExist) {
		return disk.Wrap(err)
	}
	return nil
}

// openPartial opens or creates the file of a download, and returns how many bytes it already has. It replaces a
// symbolic link, or a file that is larger than the blob, with an empty file.
func openPartial(path string, blobSize int64) (*os.File, int64, error) {
	info, err := os.Lstat(path)
	resumable := err == nil && info.Mode().IsRegular() && info.Size() <= blobSize
	if !resumable {
		f, err := disk.Create(path)
		return f, 0, err
	}

	f, err := openPath(path, os.O_CREATE|os.O_RDWR|syscall.O_NOFOLLOW)
	return f, info.Size(), err
}

// Resume hashes the bytes that an earlier download left in the file, and counts them as received. It stops at the first
// read error, so that the rest is downloaded again. It fails only if ctx ends.
func (p *Partial) Resume(ctx context.Context) error {
	if p.Size() < p.found {
		p.s.dropPageCache(p.f)
	}

	buf := make([]byte, min(bufferSize, p.found))
	for p.Size() < p.found && ctx.Err() == nil {
		offset := p.Size()
		chunk := buf[:min(int64(len(buf)), p.found-offset)]

		n, err := p.f.ReadAt(chunk, offset)
		p.add(chunk[:n])
		if err != nil {
			break
		}
	}

	return ctx.Err()
}

// add hashes bytes that are now in the file, and wakes the callers of WaitFor.
func (p *Partial) add(b []byte) {
	p.mu.Lock()
	defer p.mu.Unlock()

	_, _ = p.hash.Write(b) // Writing to a hash never fails.
	close(p.grown)
	p.grown = make(chan struct{})
}

func (p *Partial) path() string { return p.s.pathIn("fetches", p.d) }

// CloneHash returns a copy of the hash of the bytes received. Call it only after the download has ended.
func (p *Partial) CloneHash() (hash.Hash, error) { return p.hash.Hash().(hash.Cloner).Clone() }

// Found returns how many bytes the download inherited from an earlier attempt, or from a file passed to Adopt.
func (p *Partial) Found() int64 {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.found
}

// Size returns the number of bytes received.
func (p *Partial) Size() int64 {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.hash.length
}

// Write appends b to the download. It returns a *DamagedError if that would exceed the blob's size, disk.ErrNoSpace if
// the rest of the blob doesn't fit on the disk, and ErrLost if the disk lost earlier bytes.
func (p *Partial) Write(b []byte) (int, error) {
	offset := p.Size()
	remaining := p.blobSize - offset
	if int64(len(b)) > remaining {
		return 0, &DamagedError{Digest: p.d}
	}

	n, err := p.write(b, offset, remaining)
	p.add(b[:n])

	return n, err
}

// ReadAt implements io.ReaderAt for the bytes received so far. It keeps working after End, and fails after Close.
func (p *Partial) ReadAt(b []byte, offset int64) (int, error) {
	return p.f.ReadAt(b, offset)
}

// WaitFor blocks until more than offset bytes have been received or the download has ended. It returns the number of
// bytes received, and whether the download has ended. The error is the one passed to End, or ctx.Err() if ctx ends
// first.
func (p *Partial) WaitFor(ctx context.Context, offset int64) (size int64, done bool, err error) {
	for {
		p.mu.Lock()
		size = p.hash.length
		done = p.ended
		err = p.err
		grown := p.grown
		p.mu.Unlock()

		if done || size > offset {
			return size, done, err
		}

		select {
		case <-ctx.Done():
			return size, false, ctx.Err()
		case <-grown:
		}
	}
}

// Finish verifies the digest, and turns the download into a blob. If the digest doesn't match, Finish removes the file
// and returns a *DamagedError. It returns io.ErrUnexpectedEOF if the download is incomplete, ErrLost if the disk lost
// the data, and disk.ErrNoSpace if the disk is full.
func (p *Partial) Finish() error {
	if err := p.Flush(); err != nil {
		return err
	}

	if p.Size() != p.blobSize {
		return fmt.Errorf("the download of %s ended after %d of %d bytes: %w",
			p.d, p.Size(), p.blobSize, io.ErrUnexpectedEOF)
	}
	if p.hash.Digest() != p.d {
		p.Discard()
		return &DamagedError{Digest: p.d}
	}

	err := p.s.commitFile(p.path(), p.d, p.hash)
	if errors.Is(err, ErrLost) {
		p.Discard()
	}

	return err
}

// Flush waits for the background writes to the file. If one has failed, Flush removes the file and returns ErrLost.
// A caller that doesn't call Finish must call Flush before End.
func (p *Partial) Flush() error {
	if err := p.wait(); err != nil {
		p.Discard()
		return err
	}

	return nil
}

// Discard removes the file, so that the next download of the blob starts from the beginning. Call it before End.
func (p *Partial) Discard() {
	p.removed = true
	_ = os.Remove(p.path()) // If the file stays, the next download reads and verifies it again.
}

// End records the result of the download, and wakes the callers of WaitFor. It must be the writer's last call.
//
// After a failure, the file is kept for the next attempt, unless it was discarded. If err is disk.ErrNoSpace, End
// removes the file to free space for other blobs.
func (p *Partial) End(err error) {
	if errors.Is(err, disk.ErrNoSpace) {
		_ = disk.Free(p.path())
	} else if err != nil && !p.removed {
		// Store a copy of the hasher, because the readers of this download still use the original's length.
		p.s.Partials.hashes.Store(p.d, *p.hash)
	}

	p.mu.Lock()
	defer p.mu.Unlock()

	p.ended = true
	p.err = err
	close(p.grown)
}

// Close closes the file, and returns the error of os.File.Close. Call it after End, once all readers have finished.
func (p *Partial) Close() error { return p.f.Close() }

// Remove deletes the files of unfinished downloads, unless keep returns true for the file's digest. If a file can't be
// deleted, Remove continues, and returns all errors.
func (ps *Partials) Remove(keep func(digest.Digest) bool) error {
	blobs, err := ps.s.list("fetches")
	for path, d := range blobs {
		if !keep(d) {
			ps.hashes.Delete(d)
			err = errors.Join(err, os.Remove(path))
		}
	}

	return err
}

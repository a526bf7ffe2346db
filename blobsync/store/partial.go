package store

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"sync"
	"syscall"

	"github.com/opencontainers/go-digest"

	"pier/internal/disk"
)

// Partial is a blob that is being downloaded. One goroutine writes; any number may read the bytes received, which are
// unverified until Finish. The file stays open until Close.
type Partial struct {
	appender
	d        digest.Digest
	blobSize int64
	removed  bool

	mu    sync.Mutex
	found int64   // bytes that an earlier download or a followed upload left in the file
	hash  *hasher // of the bytes received
	grown chan struct{}
	ended bool
	err   error // how it ended
}

// Partials are the unfinished downloads of a store.
type Partials struct {
	s      *Store
	hashes sync.Map // digest → hasher
}

// New begins a download, or continues an earlier one. Call Resume before the first Write. It returns disk.ErrNoSpace if
// the disk is full, and disk.ErrFaulty if it refuses writes.
func (ps *Partials) New(d digest.Digest, size int64) (*Partial, error) {
	if err := d.Validate(); err != nil {
		return nil, err
	}
	if err := ps.s.Disk.Fault(); err != nil {
		return nil, err
	}
	f, found, err := openPartial(ps.s.pathIn("fetches", d), size)
	if err != nil {
		return nil, fmt.Errorf("begin to download %s: %w", d, disk.Wrap(err))
	}
	p := &Partial{
		appender: appender{s: ps.s, f: f}, d: d, blobSize: size, found: found, hash: newHasher(d.Algorithm()),
		grown: make(chan struct{}),
	}
	if kept, ok := ps.hashes.LoadAndDelete(d); ok && kept.(hasher).length <= p.found {
		*p.hash = kept.(hasher)
	}
	return p, nil
}

// openPartial opens the file of a download, and returns its size. It replaces a file that is larger than the blob, and
// a symbolic link.
func openPartial(path string, size int64) (f *os.File, found int64, err error) {
	if info, err := os.Lstat(path); err == nil && info.Mode().IsRegular() && info.Size() <= size {
		f, err = openPath(path, os.O_CREATE|os.O_RDWR|syscall.O_NOFOLLOW)
		return f, info.Size(), err
	}
	f, err = disk.Create(path)
	return f, 0, err
}

// Resume hashes the bytes that an earlier download left in the file, up to the first that can't be read. They count as
// received.
func (p *Partial) Resume(ctx context.Context) error {
	if p.Size() < p.found {
		p.s.dropPageCache(p.f)
	}
	buf := make([]byte, min(bufferSize, p.found))
	for p.Size() < p.found && ctx.Err() == nil {
		n, err := p.f.ReadAt(buf[:min(int64(len(buf)), p.found-p.Size())], p.Size())
		if p.add(buf[:n]); err != nil {
			break
		}
	}
	return ctx.Err()
}

// add counts bytes that were written to the file, and wakes the callers of WaitFor.
func (p *Partial) add(b []byte) {
	p.mu.Lock()
	defer p.mu.Unlock()
	_, _ = p.hash.Write(b) // never fails
	close(p.grown)
	p.grown = make(chan struct{})
}

func (p *Partial) path() string { return p.s.pathIn("fetches", p.d) }

// Found returns how many bytes an earlier download left.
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

// Write appends to the blob. It returns a *DamagedError for more bytes than the blob has, and disk.ErrNoSpace if the
// rest of the blob doesn't fit on the disk.
func (p *Partial) Write(b []byte) (int, error) {
	at := p.Size()
	if at+int64(len(b)) > p.blobSize {
		return 0, &DamagedError{Digest: p.d}
	}
	n, err := p.write(b, at, p.blobSize-at)
	p.add(b[:n])
	return n, err
}

// ReadAt reads bytes received. It works until Close.
func (p *Partial) ReadAt(b []byte, at int64) (int, error) { return p.f.ReadAt(b, at) }

// WaitFor waits until there are more than offset bytes or the download has ended. It returns the number of bytes,
// whether the download has ended, and its error.
func (p *Partial) WaitFor(ctx context.Context, offset int64) (size int64, done bool, err error) {
	for {
		p.mu.Lock()
		size, done, err, grown := p.hash.length, p.ended, p.err, p.grown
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

// Finish verifies the digest and makes the file a blob. If the bytes have another digest, it removes the file and
// returns a *DamagedError. It returns io.ErrUnexpectedEOF if bytes are missing, ErrLost if the disk lost them, and
// disk.ErrNoSpace if the disk is full.
func (p *Partial) Finish() error {
	if err := p.Flush(); err != nil {
		return err
	}
	if p.Size() != p.blobSize {
		return fmt.Errorf("%s ended after %d of %d bytes: %w", p.d, p.Size(), p.blobSize, io.ErrUnexpectedEOF)
	}
	if p.hash.Digest() != p.d {
		return p.discard(&DamagedError{Digest: p.d})
	}
	err := p.s.commitFile(p.path(), p.d, p.hash)
	if errors.Is(err, ErrLost) {
		return p.discard(err)
	}
	return err
}

// Flush waits until the disk has written the bytes that it was given. If the disk has lost them, Flush removes the file
// and returns ErrLost. Call it before End if you don't call Finish.
func (p *Partial) Flush() error {
	if err := p.wait(); err != nil {
		return p.discard(err)
	}
	return nil
}

// Discard removes the bytes, so that the next download begins from the start. Call it before End.
func (p *Partial) Discard() { _ = p.discard(nil) }

// discard removes the bytes because of err, and returns err. The next download begins from the start.
func (p *Partial) discard(err error) error {
	p.removed = true
	_ = os.Remove(p.path()) // if the file stays, the next download reads and verifies it again
	return err
}

// End records how the download ended, and wakes the callers of WaitFor. After an error, the next download continues
// with the file, unless Finish has removed it. If the blob doesn't fit on the disk, End removes the file to make space
// for other blobs. End is the last call of the writer.
func (p *Partial) End(err error) {
	if errors.Is(err, disk.ErrNoSpace) {
		_ = disk.Free(p.path())
	} else if err != nil && !p.removed {
		p.s.Partials.hashes.Store(p.d, *p.hash) // a copy, since readers still use its length
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.ended, p.err = true, err
	close(p.grown)
}

// Close closes the file.
func (p *Partial) Close() error { return p.f.Close() }

// Remove removes unfinished downloads, except those of digests that keep returns true for.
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

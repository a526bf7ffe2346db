package store

import (
	"fmt"
	"os"
	"sync"

	"github.com/opencontainers/go-digest"

	"pier/internal/disk"
)

// UploadState describes an upload to the nodes that tail it, that is, copy it while it is still growing. Nodes exchange
// the state as JSON.
type UploadState struct {
	Name      string // the name that identifies the upload on all nodes
	Algorithm digest.Algorithm
	Size      int64         // the number of bytes received
	Open      bool          // true until the upload is committed, removed or rewritten
	Digest    digest.Digest // set once the upload has become a blob without being rewritten
}

// State returns a snapshot of the upload's state. After a restart, Algorithm is empty until the client continues the
// upload.
func (u *Upload) State() UploadState {
	u.mu.Lock()
	defer u.mu.Unlock()

	return UploadState{
		Name:      u.name,
		Algorithm: u.algorithm,
		Size:      u.size,
		Open:      !u.hasEnded(),
		Digest:    u.became,
	}
}

// Ended returns a channel that is closed when the upload is committed or removed, or when its content is rewritten.
func (u *Upload) Ended() <-chan struct{} { return u.ended }

// end records that the upload became the blob d or, if d is empty, that its content was removed or rewritten. Only the
// first call has an effect. The caller must hold u.mu.
func (u *Upload) end(d digest.Digest) {
	if !u.hasEnded() {
		u.became = d
		close(u.ended)
	}
}

func (u *Upload) hasEnded() bool {
	select {
	case <-u.ended:
		return true
	default:
		return false
	}
}

// State returns the state of the upload with the given UploadState.Name. An unknown upload is reported as ended without
// a digest.
func (us *Uploads) State(name string) UploadState {
	us.mu.Lock()
	u := us.all[name]
	us.mu.Unlock()

	if u == nil {
		return UploadState{Name: name}
	}

	return u.State()
}

// GrowingFile gives read access to an upload that is still in progress. Its content is unverified.
type GrowingFile struct {
	*os.File
	// Size returns the number of bytes received, and whether more may follow.
	Size func() (n int64, open bool)
}

// OpenGrowing opens an upload in progress for reading, by its UploadState.Name. It may be a local upload, or this
// node's copy of an upload on another node. The caller must close the file. OpenGrowing returns ErrUploadUnknown if the
// upload doesn't exist or has ended.
func (s *Store) OpenGrowing(name string) (GrowingFile, error) {
	folder := "uploads"
	progress := func() (int64, bool) {
		state := s.Uploads.State(name)
		discarded := !state.Open && state.Digest == ""
		if discarded {
			return 0, false
		}
		return state.Size, state.Open
	}

	if tailed, ok := s.Tailed.all.Load(name); ok {
		folder = "followed"
		progress = tailed.(*TailedFile).progress
	}

	if _, open := progress(); !open {
		return GrowingFile{}, ErrUploadUnknown
	}

	f, err := openPath(s.path(folder, name), os.O_RDONLY)
	return GrowingFile{File: f, Size: progress}, err
}

// Tailed manages the followed/ directory, which holds this node's copies of uploads that are in progress on other
// nodes. The copies are removed at startup, and when their space is needed.
type Tailed struct {
	s   *Store
	all sync.Map // maps the name of an upload to its *TailedFile
}

// TailedFile is this node's copy of an upload that is in progress on another node. It is hashed while it is written.
// One goroutine writes it, and calls Close at the end. Size, Matches and Remove are safe for concurrent use.
type TailedFile struct {
	appender
	name      string
	algorithm digest.Algorithm
	adopted   bool // whether a download has taken over the file and its hash

	mu   sync.Mutex
	hash *hasher
	size int64
	gone bool // whether the file has been deleted or moved out of followed/
}

// New creates an empty file for the copy of another node's upload. It returns ErrUploadUnknown if the upload's name or
// algorithm is invalid, disk.ErrNoSpace if UploadSpace bytes don't fit, and disk.ErrFaulty if the disk refuses writes.
func (t *Tailed) New(upload UploadState) (*TailedFile, error) {
	if !isUploadName(upload.Name) || !upload.Algorithm.Available() {
		return nil, ErrUploadUnknown
	}
	if err := t.s.Accepts(UploadSpace); err != nil {
		return nil, err
	}

	file, err := disk.Create(t.s.path("followed", upload.Name))
	if err != nil {
		return nil, fmt.Errorf("create a local copy of another node's upload: %w", disk.Wrap(err))
	}

	f := &TailedFile{
		s:         t.s,
		f:         file,
		name:      upload.Name,
		algorithm: upload.Algorithm,
		hash:      newHasher(upload.Algorithm),
	}
	t.all.Store(f.name, f)

	return f, nil
}

// SizeOf returns the number of bytes in this node's copy of an upload, or 0 if it has none.
func (t *Tailed) SizeOf(name string) int64 {
	if f, ok := t.all.Load(name); ok {
		return f.(*TailedFile).Size()
	}
	return 0
}

// Bytes returns the total size of the copies.
func (t *Tailed) Bytes() (total int64) {
	for _, f := range t.all.Range {
		if size, onDisk := f.(*TailedFile).progress(); onDisk {
			total += size
		}
	}
	return total
}

// removeOld removes the files that are left from before a restart. It ignores errors, because the next startup tries
// again.
func (t *Tailed) removeOld() {
	entries, _ := os.ReadDir(t.s.path("followed"))
	for _, entry := range entries {
		if !entry.IsDir() && isUploadName(entry.Name()) {
			_ = os.Remove(t.s.path("followed", entry.Name()))
		}
	}
}

// reclaim removes tailed files for as long as lacks reports a shortage of space.
func (t *Tailed) reclaim(lacks func(n int64) bool) {
	for _, f := range t.all.Range {
		if !lacks(0) {
			return
		}
		f.(*TailedFile).Remove()
	}
}

func (f *TailedFile) progress() (size int64, open bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.size, !f.gone
}

// Size returns the number of bytes received.
func (f *TailedFile) Size() int64 {
	size, _ := f.progress()
	return size
}

// Matches reports whether the bytes received so far have the digest d. It returns false once the file has been removed
// or taken over by a download.
func (f *TailedFile) Matches(d digest.Digest) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return !f.gone && f.hash.Digest() == d
}

// Adopted reports whether a download has taken over the file through Partial.Adopt. If so, the download owns the file,
// and Remove and Close leave it alone. Adopted must not be called concurrently with Partial.Adopt.
func (f *TailedFile) Adopted() bool { return f.adopted }

// Write appends p to the file. It returns ErrUploadUnknown if the file was removed, ErrLost if the disk lost earlier
// bytes, disk.ErrNoSpace if the disk is full, and disk.ErrFaulty if it refuses writes.
func (f *TailedFile) Write(p []byte) (int, error) {
	n, err := f.write(p, f.size, UploadSpace)

	f.mu.Lock()
	defer f.mu.Unlock()

	_, _ = f.hash.Write(p[:n]) // Writing to a hash never fails.
	f.size += int64(n)

	if f.gone {
		return n, ErrUploadUnknown
	}

	return n, err
}

// Remove deletes the file and frees its space, unless a download has taken the file over.
func (f *TailedFile) Remove() { _ = f.leave(disk.Free) }

// leave takes the file out of followed/ by calling move, which renames or deletes it. It returns ErrUploadUnknown if
// the file is already gone.
func (f *TailedFile) leave(move func(path string) error) error {
	f.mu.Lock()
	defer f.mu.Unlock()

	if f.gone {
		return ErrUploadUnknown
	}

	f.gone = true
	return move(f.s.path("followed", f.name))
}

// Close deletes and closes the file, unless a download has taken it over. It returns the error of os.File.Close.
func (f *TailedFile) Close() error {
	f.s.Tailed.all.CompareAndDelete(f.name, f)
	if f.adopted {
		return nil
	}

	_ = f.wait() // Write errors don't matter for a file that is about to be deleted.
	f.Remove()

	return f.f.Close()
}

// Adopt uses f, this node's copy of another node's upload, as the beginning of the download, and reports whether it did
// so. The download also takes over the file's hash, so that Resume doesn't have to read the file unless the algorithms
// differ. Call Adopt before Resume, and after the last Write to f.
//
// Adopt refuses a file that is larger than the blob. It also refuses the file if the data left by an earlier download
// is at least as long, or has already been hashed.
func (p *Partial) Adopt(f *TailedFile) bool {
	size := f.Size()
	preferEarlierDownload := size <= p.Found() || p.Size() > 0
	if size > p.blobSize || preferEarlierDownload {
		return false
	}

	if err := f.wait(); err != nil {
		return false
	}

	renameOrRemove := func(path string) error {
		err := os.Rename(path, p.path())
		if err != nil {
			_ = os.Remove(path)
		}
		return err
	}
	if err := f.leave(renameOrRemove); err != nil {
		return false
	}
	f.adopted = true

	p.mu.Lock()
	defer p.mu.Unlock()

	// No reader uses the old file, because the download hasn't received any bytes yet.
	_ = p.f.Close()
	p.f = f.f
	p.found = size

	if f.algorithm == p.d.Algorithm() {
		p.hash = f.hash
		close(p.grown)
		p.grown = make(chan struct{})
	}

	return true
}

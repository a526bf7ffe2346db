package store

import (
	"fmt"
	"os"
	"sync"

	"github.com/opencontainers/go-digest"

	"pier/internal/disk"
)

// UploadState describes an upload to the nodes that follow it.
type UploadState struct {
	Name      string // identifies the upload on all nodes
	Algorithm digest.Algorithm
	Size      int64
	Open      bool          // the upload may still grow, and its bytes haven't changed
	Digest    digest.Digest // set once these bytes have become a blob
}

// State returns the upload's state. After a restart, Algorithm is empty until the upload is continued.
func (u *Upload) State() UploadState {
	u.mu.Lock()
	defer u.mu.Unlock()
	return UploadState{Name: u.name, Algorithm: u.algorithm, Size: u.size, Open: !u.hasEnded(), Digest: u.became}
}

// Ended returns a channel that is closed when UploadState.Open becomes false.
func (u *Upload) Ended() <-chan struct{} { return u.ended }

// end records that the upload's bytes became the blob d. An empty digest says that they were removed or changed. Only
// the first call counts. The caller holds mu.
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

// State returns the state of the upload with that UploadState.Name. An unknown upload isn't open and has no digest.
func (us *Uploads) State(name string) UploadState {
	us.mu.Lock()
	u := us.all[name]
	us.mu.Unlock()
	if u == nil {
		return UploadState{Name: name}
	}
	return u.State()
}

// GrowingFile reads the bytes of an upload while they arrive. They are unverified.
type GrowingFile struct {
	*os.File
	// Size returns the number of bytes received, and whether more may follow.
	Size func() (n int64, open bool)
}

// OpenGrowing opens an upload of this store, or the copy of an upload that it follows. It returns ErrUploadUnknown if
// there is none with that UploadState.Name.
func (s *Store) OpenGrowing(name string) (GrowingFile, error) {
	folder, size := "uploads", func() (int64, bool) {
		state := s.Uploads.State(name)
		if !state.Open && state.Digest == "" {
			return 0, false
		}
		return state.Size, state.Open
	}
	if f, ok := s.Tailed.all.Load(name); ok {
		folder, size = "followed", f.(*TailedFile).progress
	}
	if _, open := size(); !open {
		return GrowingFile{}, ErrUploadUnknown
	}
	f, err := openPath(s.path(folder, name), os.O_RDONLY)
	return GrowingFile{f, size}, err
}

// Tailed is the folder followed/, which has copies of uploads to other nodes. They are removed at a start, and when
// their space is needed.
type Tailed struct {
	s   *Store
	all sync.Map // name → *TailedFile
}

// TailedFile is the copy of an upload to another node. It is hashed while it is written. One goroutine writes, and
// calls Close at the end. Size, Matches and Remove may be called at any time.
type TailedFile struct {
	appender
	name      string
	algorithm digest.Algorithm
	adopted   bool // a Partial has taken the file and the hash

	mu   sync.Mutex
	hash *hasher
	size int64
	gone bool // the file has left followed/
}

// New begins the copy of an upload. It returns the errors of Store.Accepts for UploadSpace bytes.
func (fs *Tailed) New(upload UploadState) (*TailedFile, error) {
	if !isUploadName(upload.Name) || !upload.Algorithm.Available() {
		return nil, ErrUploadUnknown
	}
	if err := fs.s.Accepts(UploadSpace); err != nil {
		return nil, err
	}
	file, err := disk.Create(fs.s.path("followed", upload.Name))
	if err != nil {
		return nil, fmt.Errorf("follow an upload: %w", disk.Wrap(err))
	}
	f := &TailedFile{
		appender: appender{s: fs.s, f: file}, name: upload.Name, algorithm: upload.Algorithm,
		hash: newHasher(upload.Algorithm),
	}
	fs.all.Store(f.name, f)
	return f, nil
}

// removeOld removes the files of an earlier process.
func (fs *Tailed) removeOld() {
	entries, _ := os.ReadDir(fs.s.path("followed")) // the next start tries again
	for _, e := range entries {
		if !e.IsDir() && isUploadName(e.Name()) {
			_ = os.Remove(fs.s.path("followed", e.Name()))
		}
	}
}

// reclaim removes files for as long as lacks returns true.
func (fs *Tailed) reclaim(lacks func(n int64) bool) {
	for _, f := range fs.all.Range {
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

// Matches reports whether the file is still in followed/, and its bytes have the digest d.
func (f *TailedFile) Matches(d digest.Digest) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return !f.gone && f.hash.Digest() == d
}

// Adopted reports whether a Partial has adopted the file.
func (f *TailedFile) Adopted() bool { return f.adopted }

// Write appends to the file. It returns ErrUploadUnknown if the file was removed, ErrLost if the disk lost its bytes,
// and the errors of Store.Accepts.
func (f *TailedFile) Write(p []byte) (int, error) {
	n, err := f.write(p, f.size, UploadSpace)
	f.mu.Lock()
	defer f.mu.Unlock()
	_, _ = f.hash.Write(p[:n]) // never fails
	if f.size += int64(n); f.gone {
		return n, ErrUploadUnknown
	}
	return n, err
}

// Remove removes the file and frees its space, unless a Partial has adopted it.
func (f *TailedFile) Remove() { _ = f.leave(disk.Free) }

// leave calls move to take the file out of followed/. It returns ErrUploadUnknown if the file has left already.
func (f *TailedFile) leave(move func(path string) error) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.gone {
		return ErrUploadUnknown
	}
	f.gone = true
	return move(f.s.path("followed", f.name))
}

// Close removes and closes the file, unless a Partial has adopted it.
func (f *TailedFile) Close() error {
	f.s.Tailed.all.CompareAndDelete(f.name, f)
	if f.adopted {
		return nil
	}
	_ = f.wait() // the bytes aren't needed
	f.Remove()
	return f.f.Close()
}

// Adopt makes a followed file the beginning of the download, and reports whether it has done so. It keeps the file's
// hash, so Resume doesn't read the file unless the algorithms differ. Call it before Resume, and after the file's last
// Write. Adopt refuses a file that is larger than the blob, and prefers an earlier download that is longer or
// already hashed.
func (p *Partial) Adopt(f *TailedFile) bool {
	size := f.Size()
	rename := func(path string) error {
		err := os.Rename(path, p.path())
		if err != nil {
			_ = os.Remove(path)
		}
		return err
	}
	if size > p.blobSize || size <= p.Found() || p.Size() > 0 || f.wait() != nil || f.leave(rename) != nil {
		return false
	}
	f.adopted = true
	p.mu.Lock()
	defer p.mu.Unlock()
	_ = p.f.Close() // no reader uses it, since no bytes were received
	if p.f, p.found = f.f, size; f.algorithm == p.d.Algorithm() {
		p.hash = f.hash
		close(p.grown)
		p.grown = make(chan struct{})
	}
	return true
}

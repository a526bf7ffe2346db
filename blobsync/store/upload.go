package store

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"math"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/google/uuid"
	"github.com/opencontainers/go-digest"
)

const (
	bufferSize = 128 << 10
	// UploadSpace is how many bytes an upload asks EnsureSpace for at a time. A node with less free space refuses uploads.
	UploadSpace = 8 << 20
	// committedTTL is how long an upload that became a blob still answers a repeated commit.
	committedTTL = 10 * time.Minute
	// maxCommitted bounds the committed uploads in memory, since clients can push any number of tiny blobs.
	maxCommitted = 10_000
	// idleWhenFull is how long an upload may be idle on a full disk, and how long it counts for quotas.
	idleWhenFull = 10 * time.Minute
)

// Uploads are the uploads of a store.
type Uploads struct {
	s       *Store
	buffers sync.Pool

	mu     sync.Mutex
	all    map[string]*Upload // by the names of their files
	linked []*Upload          // uploads after their call of Linked, the oldest first
}

// uploadName returns the name of an upload's file. It depends on the label, so Find can check the label after a
// restart.
func uploadName(label, id string) string { return id + "." + digest.FromString(label).Encoded()[:16] }

// New begins an upload. The caller chooses the label, and must pass the same one to Find. The bytes are hashed with alg
// as they arrive, or with sha256 if alg is empty.
func (us *Uploads) New(label string, alg digest.Algorithm) (*Upload, error) {
	if alg == "" {
		alg = digest.SHA256
	}
	if err := us.s.EnsureSpace(UploadSpace); err != nil {
		return nil, err
	}
	u := &Upload{
		s: us.s, id: uuid.NewString(), label: label, hashes: hashers{alg: newHasher(alg)}, lastUsed: us.s.cfg.Now(),
	}
	u.name = uploadName(label, u.id)
	if err := createFile(u.path()); err != nil { // so load finds it after a restart
		return nil, fmt.Errorf("begin an upload: %w", noSpace(err))
	}
	us.mu.Lock()
	defer us.mu.Unlock()
	us.all[u.name] = u
	return u, nil
}

// Find returns an upload with that label that is open or was committed within committedTTL.
func (us *Uploads) Find(label, id string) (*Upload, error) {
	us.mu.Lock()
	defer us.mu.Unlock()
	if u, ok := us.all[uploadName(label, id)]; ok {
		u.mu.Lock()
		defer u.mu.Unlock()
		u.label = label
		return u, nil
	}
	return nil, ErrUploadUnknown
}

// Bytes returns how many bytes were received for open uploads with a label that ok returns true for. It leaves out
// uploads that EnsureSpace may remove: most clients never continue them.
func (us *Uploads) Bytes(ok func(label string) bool) int64 {
	var sum int64
	for _, u := range us.list() {
		idle := u.Idle(us.s.cfg.Now())
		u.mu.Lock()
		if idle <= idleWhenFull && ok(u.label) {
			sum += u.size
		}
		u.mu.Unlock()
	}
	return sum
}

// Open counts the uploads that are neither committed nor cancelled.
func (us *Uploads) Open() int {
	n := 0
	for _, u := range us.list() {
		u.mu.Lock()
		if u.committed == "" {
			n++
		}
		u.mu.Unlock()
	}
	return n
}

func (us *Uploads) list() []*Upload {
	us.mu.Lock()
	defer us.mu.Unlock()
	return slices.Collect(maps.Values(us.all))
}

// load finds the uploads of an earlier process.
func (us *Uploads) load() error {
	entries, err := os.ReadDir(us.s.path("uploads"))
	if err != nil {
		return fmt.Errorf("list the uploads: %w", err)
	}
	for _, e := range entries {
		if info, err := e.Info(); err == nil {
			id, _, _ := strings.Cut(e.Name(), ".")
			us.all[e.Name()] = &Upload{
				s: us.s, id: id, name: e.Name(), size: info.Size(), hashes: hashers{}, lastUsed: info.ModTime(),
			}
		}
	}
	return nil
}

// expire removes uploads that have been idle for longer than after, and committed ones after committedTTL.
func (us *Uploads) expire(after time.Duration) {
	now := us.s.cfg.Now()
	for _, u := range us.list() {
		u.mu.Lock()
		idle := now.Sub(u.lastUsed)
		old := !u.busy && (idle > after || u.committed != "" && idle > committedTTL)
		u.mu.Unlock()
		if old {
			u.remove()
		}
	}
}

// hashers has the hashes of an upload's bytes so far. If a client needs another algorithm, or after a restart, the
// bytes are read again once to compute the hash.
type hashers map[digest.Algorithm]*hasher

// Upload is a blob that a client is sending. Its bytes survive a restart. One request at a time may write to it; the
// other methods are safe for concurrent use.
type Upload struct {
	s    *Store
	id   string
	name string // of its file

	mu        sync.Mutex
	label     string // empty after a restart, until Find
	busy      bool   // a request writes to it
	size      int64
	last      int64 // start of the last body that was appended without an offset; only for the writer
	hashes    hashers
	lastUsed  time.Time
	gone      bool
	target    digest.Digest // digest passed to Commit; empty again after Linked
	committed digest.Digest
}

func (u *Upload) path() string { return u.s.path("uploads", u.name) }

func (u *Upload) open() (*os.File, error) {
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.gone {
		return nil, ErrUploadUnknown
	}
	f, err := openPath(u.path(), os.O_RDWR)
	if err != nil {
		return nil, fmt.Errorf("open the upload: %w", noSpace(err))
	}
	return f, nil
}

// ID returns the upload's ID on this node.
func (u *Upload) ID() string { return u.id }

// Size returns the number of bytes received.
func (u *Upload) Size() int64 {
	u.mu.Lock()
	defer u.mu.Unlock()
	return u.size
}

// Idle returns the time since a request last wrote to the upload. It is -1 during a write, and the longest Duration
// after the upload's end.
func (u *Upload) Idle(now time.Time) time.Duration {
	u.mu.Lock()
	defer u.mu.Unlock()
	switch {
	case u.gone || u.committed != "":
		return math.MaxInt64
	case u.busy:
		return -1
	}
	return max(0, now.Sub(u.lastUsed))
}

// lock makes the caller the only writer, or returns ErrUploadBusy.
func (u *Upload) lock() error {
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.gone {
		return ErrUploadUnknown
	}
	if u.busy {
		return ErrUploadBusy
	}
	u.busy = true
	return nil
}

func (u *Upload) unlock() {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.busy = false
}

// Append adds the bytes of r at the end of the upload, and returns their number. It returns an *OffsetError if at is
// neither -1 nor the upload's size, or if the upload was committed. If r fails, the bytes read before stay in the
// upload.
func (u *Upload) Append(ctx context.Context, at int64, r io.Reader) (int64, error) {
	if err := u.lock(); err != nil {
		return 0, err
	}
	defer u.unlock()
	size := u.Size()
	if u.committed != "" || at >= 0 && at != size {
		return 0, &OffsetError{Size: size}
	}
	if len(u.hashes) == 0 {
		if _, err := u.hash(digest.SHA256); err != nil {
			return 0, err
		}
	}
	w := &uploadWriter{ctx: ctx, u: u}
	buf := u.s.Uploads.buffers.Get().(*[bufferSize]byte)
	defer u.s.Uploads.buffers.Put(buf)
	n, err := io.CopyBuffer(w, struct{ io.Reader }{r}, buf[:])
	if w.f != nil {
		err = errors.Join(err, noSpace(w.f.Close()))
	}
	if at < 0 && n > 0 {
		u.last = size
	}
	return n, err
}

// uploadWriter appends to the upload's file, and updates size and hash.
type uploadWriter struct {
	ctx   context.Context
	u     *Upload
	f     *os.File
	space int64 // bytes until the next EnsureSpace
}

func (w *uploadWriter) Write(p []byte) (int, error) {
	if err := w.ctx.Err(); err != nil {
		return 0, err
	}
	if w.space < int64(len(p)) {
		if err := w.u.s.EnsureSpace(UploadSpace); err != nil {
			return 0, err
		}
		w.space = UploadSpace
	}
	w.space -= int64(len(p))
	if w.f == nil {
		var err error
		if w.f, err = w.u.open(); err != nil {
			return 0, err
		}
	}
	at := w.u.Size()
	n, err := w.f.WriteAt(p, at)
	WriteOut(w.f, at, at+int64(n))
	w.u.mu.Lock()
	defer w.u.mu.Unlock()
	if w.u.gone {
		return 0, ErrUploadUnknown
	}
	for _, h := range w.u.hashes {
		_, _ = h.Write(p[:n]) // never fails
	}
	w.u.size += int64(n)
	w.u.lastUsed = w.u.s.cfg.Now() // requests without bytes don't keep an upload from expiring
	return n, noSpace(err)
}

// hash returns the hash of the upload's bytes.
func (u *Upload) hash(alg digest.Algorithm) (*hasher, error) {
	if h := u.hashes[alg]; h != nil {
		return h, nil
	}
	f, err := u.open()
	if err != nil {
		return nil, err
	}
	defer func() { _ = f.Close() }()
	u.s.uncache(f)
	h := newHasher(alg)
	if _, err := io.CopyN(h, f, u.Size()); err != nil {
		return nil, fmt.Errorf("hash the upload: %w", err)
	}
	u.hashes[alg] = h
	return h, nil
}

func (u *Upload) setTarget(d digest.Digest) {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.target = d
}

// Linked tells the store that the blob's link is in the log, or was refused. Between Commit and Linked, but not
// longer than committedTTL, SetAside keeps the blob's file although no repository has the blob.
func (u *Upload) Linked() {
	u.setTarget("")
	us := u.s.Uploads
	us.mu.Lock()
	us.linked = append(us.linked, u)
	var oldest *Upload
	if len(us.linked) > maxCommitted {
		oldest, us.linked = us.linked[0], us.linked[1:]
	}
	us.mu.Unlock()
	if oldest != nil {
		us.forget(oldest)
	}
}

// forget removes a committed upload from memory, unless a repeated Commit needs it.
func (us *Uploads) forget(u *Upload) {
	us.mu.Lock()
	defer us.mu.Unlock()
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.committed != "" && u.target == "" && !u.busy {
		delete(us.all, u.name)
		u.gone = true
	}
}

// targets returns the digests passed to Commit for which Linked wasn't called yet. Perhaps no repository has these
// blobs yet.
func (us *Uploads) targets() map[digest.Digest]bool {
	out := make(map[digest.Digest]bool)
	for _, u := range us.list() {
		u.mu.Lock()
		if u.target != "" {
			out[u.target] = true
		}
		u.mu.Unlock()
	}
	return out
}

// Cancel ends the upload and removes its bytes. A request that is writing to it gets an ErrUploadUnknown.
func (u *Upload) Cancel() error {
	u.mu.Lock()
	over := u.gone || u.committed != ""
	u.mu.Unlock()
	if over {
		return ErrUploadUnknown
	}
	u.remove()
	return nil
}

func (u *Upload) remove() {
	u.s.Uploads.mu.Lock()
	delete(u.s.Uploads.all, u.name)
	u.s.Uploads.mu.Unlock()
	u.mu.Lock()
	defer u.mu.Unlock()
	u.gone = true
	_ = os.Remove(u.path())
}

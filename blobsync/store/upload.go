package store

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/google/uuid"
	"github.com/opencontainers/go-digest"

	"pier/internal/disk"
)

const (
	bufferSize = 128 << 10
	// UploadSpace is how many bytes an upload asks Space.Ensure for at a time. A node with less free space refuses
	// uploads.
	UploadSpace = 8 << 20
	// committedTTL is how long an upload that became a blob still answers a repeated commit.
	committedTTL = 10 * time.Minute
	// maxCommitted bounds the committed uploads in memory, since clients can push any number of tiny blobs.
	maxCommitted = 10_000
	// idleTTLWhenFull is how long an upload may be idle on a full disk, and how long it counts for quotas.
	idleTTLWhenFull = 10 * time.Minute
)

// Uploads are the uploads of a store.
type Uploads struct {
	// Grown is called after each write to an upload, with its size. It must not block. It may be nil. Set it before a
	// goroutine uses the uploads.
	Grown func(u *Upload, size int64)

	s       *Store
	buffers sync.Pool

	mu     sync.Mutex         // also guards the state of each upload; not held during I/O
	all    map[string]*Upload // by the names of their files
	linked []*Upload          // uploads after their call of Linked, the oldest first
}

// uploadName returns the name of an upload's file. It depends on the label, so Find can check the label after a
// restart.
func uploadName(label, id string) string { return id + "." + digest.FromString(label).Encoded()[:16] }

// isUploadName reports whether uploadName could have returned the name.
func isUploadName(name string) bool {
	id, label, _ := strings.Cut(name, ".")
	parsed, err := uuid.Parse(id)
	return err == nil && parsed.String() == id && len(label) == 16 && strings.Trim(label, "0123456789abcdef") == ""
}

// New begins an upload. The caller chooses the label, and must pass the same one to Find. The bytes are hashed with alg
// as they arrive, or with sha256 if alg is empty. New returns the errors of Store.Accepts for UploadSpace bytes.
func (us *Uploads) New(label string, alg digest.Algorithm) (*Upload, error) {
	if err := us.s.Accepts(UploadSpace); err != nil {
		return nil, err
	}
	alg = cmp.Or(alg, digest.SHA256)
	u := &Upload{
		name: uploadName(label, uuid.NewString()), label: label, hashes: hashers{alg: newHasher(alg)},
		algorithm: alg, lastUsed: time.Now(),
	}
	if err := createFile(us.s.path("uploads", u.name)); err != nil { // so load finds it after a restart
		return nil, fmt.Errorf("begin an upload: %w", disk.Wrap(err))
	}
	us.add(u)
	return u, nil
}

// load finds the uploads of an earlier process.
func (us *Uploads) load() error {
	entries, err := os.ReadDir(us.s.path("uploads"))
	for _, e := range entries {
		if info, err := e.Info(); err == nil && info.Mode().IsRegular() && isUploadName(e.Name()) {
			used := info.ModTime()
			if used.After(time.Now()) { // the clock was wrong
				used = time.Now()
			}
			us.add(&Upload{name: e.Name(), size: info.Size(), hashes: hashers{}, lastUsed: used})
		}
	}
	for _, e := range entries {
		name, ok := strings.CutSuffix(e.Name(), hashStateSuffix)
		if ok && isUploadName(name) && us.all[name] == nil && !e.IsDir() {
			_ = os.Remove(us.s.path("uploads", e.Name()))
		}
	}
	return err
}

func (us *Uploads) add(u *Upload) {
	u.s, u.mu, u.writer, u.ended = us.s, &us.mu, make(chan struct{}, 1), make(chan struct{})
	us.mu.Lock()
	defer us.mu.Unlock()
	us.all[u.name] = u
}

// Find returns an upload with that label that is open or was committed within committedTTL. It returns ErrUploadUnknown
// if there is none.
func (us *Uploads) Find(label, id string) (*Upload, error) {
	name := uploadName(label, id)
	us.mu.Lock()
	defer us.mu.Unlock()
	if u, ok := us.all[name]; ok {
		u.label = label
		return u, nil
	}
	return nil, ErrUploadUnknown
}

// Bytes returns how many bytes were received for open uploads with a label that ok returns true for. It leaves out
// uploads that Space.Ensure may remove: most clients never continue them.
func (us *Uploads) Bytes(ok func(label string) bool) (sum int64) {
	now := time.Now()
	for u := range us.each {
		if u.idle(now) <= idleTTLWhenFull && ok(u.label) {
			sum += u.size
		}
	}
	return sum
}

// Open counts the uploads that are neither committed nor cancelled.
func (us *Uploads) Open() int {
	n := 0
	for u := range us.each {
		if u.isOpen() {
			n++
		}
	}
	return n
}

// each iterates over the uploads, and holds mu meanwhile.
func (us *Uploads) each(yield func(*Upload) bool) {
	us.mu.Lock()
	defer us.mu.Unlock()
	maps.Values(us.all)(yield)
}

// unlinkedDigests returns the digests passed to Commit for which Linked wasn't called yet. Perhaps no repository has these
// blobs yet.
func (us *Uploads) unlinkedDigests() map[digest.Digest]bool {
	out := make(map[digest.Digest]bool)
	for u := range us.each {
		if u.digest != "" && !u.linked {
			out[u.digest] = true
		}
	}
	return out
}

// expire removes uploads that have been idle for longer than after, and committed ones after committedTTL.
func (us *Uploads) expire(after time.Duration) {
	now := time.Now()
	for _, u := range slices.Collect(us.each) {
		u.removeIf(func() bool {
			idle := now.Sub(u.lastUsed)
			return len(u.writer) == 0 && (idle > after || u.digest != "" && idle > committedTTL)
		})
	}
}

// forget removes a committed upload from memory, unless Commit was called again after Linked. The caller holds mu.
func (us *Uploads) forget(u *Upload) {
	if u.linked {
		u.gone = true
		delete(us.all, u.name)
	}
}

// hashers has the hashes of an upload's bytes so far. If a client needs another algorithm, the bytes are read again
// once to compute the hash. For a restart, see resumeHash.
type hashers map[digest.Algorithm]*hasher

// Upload is a blob that a client is sending. Its bytes survive a restart. Append and Commit are for one request at a
// time, the writer (see Lock). The other methods are safe for concurrent use.
type Upload struct {
	s      *Store
	name   string        // of its file
	writer chan struct{} // full between Lock and Unlock
	ended  chan struct{} // see Ended

	// Only the writer uses these fields.
	hashes        hashers
	lastBodyStart int64 // start of the last body that was appended without an offset

	// Only the writer changes size, algorithm and digest, so it can read them without mu.
	mu        *sync.Mutex // of Uploads
	size      int64
	algorithm digest.Algorithm // of the first hash
	became    digest.Digest    // see end
	digest    digest.Digest    // set by Commit
	linked    bool             // Linked was called after the last Commit
	gone      bool
	label     string // empty after a restart, until Find
	lastUsed  time.Time
}

func (u *Upload) path() string { return u.s.path("uploads", u.name) }

func (u *Upload) open() (*os.File, error) {
	f, err := openPath(u.path(), os.O_RDWR)
	if errors.Is(err, os.ErrNotExist) {
		return nil, ErrUploadUnknown
	}
	return f, disk.Wrap(err)
}

// ID returns the upload's ID on this node.
func (u *Upload) ID() string { return strings.TrimSuffix(u.name, filepath.Ext(u.name)) }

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
	return u.idle(now)
}

func (u *Upload) idle(now time.Time) time.Duration {
	switch {
	case len(u.writer) > 0 && !u.gone && !u.linked: // a Commit may still fail
		return -1
	case !u.isOpen():
		return math.MaxInt64
	}
	return max(0, now.Sub(u.lastUsed))
}

func (u *Upload) isOpen() bool { return !u.gone && u.digest == "" }

// Lock makes the caller the writer until Unlock. It returns ErrUploadBusy if another writer takes longer than wait.
func (u *Upload) Lock(ctx context.Context, wait time.Duration) error {
	select {
	case u.writer <- struct{}{}: // also after the end of ctx: the request may have arrived in full
		return nil
	default:
	}
	select {
	case u.writer <- struct{}{}:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	case <-time.After(wait):
		return ErrUploadBusy
	}
}

// Unlock lets the next request write.
func (u *Upload) Unlock() { <-u.writer }

// Append adds the bytes of r at the end of the upload, and returns their number. It returns ErrOffset if at is neither
// -1 nor the upload's size, or if the upload was committed. It returns ErrUploadUnknown if the upload was removed,
// ErrLost if the disk lost its bytes, and the errors of Store.Accepts. If r fails, the bytes read before stay in the
// upload.
func (u *Upload) Append(at int64, r io.Reader) (int64, error) {
	if u.digest != "" || at >= 0 && at != u.size {
		return 0, ErrOffset
	}
	if err := u.resumeHash(digest.SHA256); err != nil {
		return 0, err
	}
	f, err := u.open()
	if err != nil {
		return 0, err
	}
	buf := u.s.Uploads.buffers.Get().(*[bufferSize]byte)
	defer u.s.Uploads.buffers.Put(buf)
	file, began := appender{s: u.s, f: f}, u.size
	for err == nil {
		// After aligned writes the kernel caches the file in large pages, which it writes and sends faster.
		p, n := buf[u.size%bufferSize:], 0
		if n, err = r.Read(p); n > 0 { // requests without bytes don't keep an upload from expiring
			err = cmp.Or(u.write(&file, p[:n]), err)
		}
	}
	if at < 0 && u.size > began {
		u.lastBodyStart = began
	}
	if err == io.EOF {
		err = nil
	}
	if err = cmp.Or(file.wait(), err); errors.Is(err, ErrLost) {
		_ = u.Cancel()
	}
	return u.size - began, errors.Join(err, disk.Wrap(f.Close()))
}

// write appends to the upload's file, and updates size and hash.
func (u *Upload) write(file *appender, p []byte) error {
	n, err := file.write(p, u.size, UploadSpace)
	for _, h := range u.hashes {
		_, _ = h.Write(p[:n]) // never fails
	}
	u.mu.Lock()
	u.size, u.lastUsed = u.size+int64(n), time.Now()
	gone := u.gone
	u.mu.Unlock()
	if gone {
		return ErrUploadUnknown
	}
	if grown := u.s.Uploads.Grown; grown != nil {
		grown(u, u.size)
	}
	if every := hashStateInterval * u.s.largeSize; err == nil && u.size%every < int64(n) {
		return u.saveHash(file)
	}
	return err
}

// Linked tells the store that the blob's link is in the log, or was refused. Between Commit and Linked, but not
// longer than committedTTL, Aside.Hide keeps the blob's file although no repository has the blob.
func (u *Upload) Linked() {
	us := u.s.Uploads
	us.mu.Lock()
	defer us.mu.Unlock()
	u.linked = true
	if us.linked = append(us.linked, u); len(us.linked) > maxCommitted {
		us.forget(us.linked[0])
		us.linked = us.linked[1:]
	}
}

// Cancel ends the upload and removes its bytes. A request that is writing to it gets an ErrUploadUnknown. Cancel itself
// returns ErrUploadUnknown if the upload was already committed or removed.
func (u *Upload) Cancel() error {
	if !u.removeIf(u.isOpen) {
		return ErrUploadUnknown
	}
	return nil
}

// removeIf removes the upload and its file if pick returns true, and returns that result. It holds mu while it calls
// pick.
func (u *Upload) removeIf(pick func() bool) bool {
	u.mu.Lock()
	picked, hasFile := pick(), u.isOpen()
	if picked {
		u.gone = true
		u.end("")
		delete(u.s.Uploads.all, u.name)
	}
	u.mu.Unlock()
	if picked && hasFile {
		_ = os.Remove(u.path())
		_ = os.Remove(u.path() + hashStateSuffix)
	}
	return picked
}

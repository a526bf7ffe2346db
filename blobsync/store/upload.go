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
	"sync/atomic"
	"time"
	"uuid"

	"github.com/opencontainers/go-digest"

	"pier/internal/disk"
)

const (
	bufferSize = 128 << 10

	// flushDelay is how long a client must pause before the bytes in its upload's buffer are written. A client that
	// resumes a stalled upload must be told an offset that includes them.
	flushDelay = 20 * time.Millisecond

	// UploadSpace is the free space, in bytes, that an upload needs to start. The check is repeated each time that the
	// upload has written this much. A node with less free space refuses uploads.
	UploadSpace = 8 << 20

	// committedTTL is how long a committed upload is remembered, so that a client can repeat the commit.
	committedTTL = 10 * time.Minute

	// maxCommitted limits how many committed uploads are remembered, because clients can push any number of tiny blobs.
	maxCommitted = 10_000

	// idleTTLWhenFull is how long an upload may be idle before it is removed to free space on a full disk. After this
	// time, the upload also stops counting toward quotas.
	idleTTLWhenFull = 10 * time.Minute

	// labelHashLength is how many hex digits of the hash of an upload's label are part of its file name.
	labelHashLength = 16
)

// Uploads manages the uploads that clients send to this node. It is safe for concurrent use.
type Uploads struct {
	// Grown, if not nil, is called after each write to an upload, with the upload's new size in bytes. It may wait
	// briefly, and must be set before the uploads are used concurrently.
	Grown func(u *Upload, size int64)
	// Admit decides whether an upload may write n more bytes. The default is Store.Accepts, and a replacement may wait.
	Admit func(n int64) error

	s       *Store
	buffers sync.Pool
	// idPrefix begins the ID of each upload that was started since the store was opened.
	idPrefix string

	// mu guards the fields below, and the shared state of each Upload. It is never held during I/O.
	mu     sync.Mutex
	all    map[string]*Upload // keyed by file name
	linked []*Upload          // the uploads on which Linked was called, oldest first
	// unlinked holds the uploads that are in progress, or between Commit and Linked. Quota checks visit these uploads
	// often, and must not pay for the thousands of finished ones in all.
	unlinked map[*Upload]bool
}

// uploadName returns the name of an upload's file. The name includes a hash of the label, so that Find can check the
// label even after a restart.
func uploadName(label, id string) string {
	return id + "." + digest.FromString(label).Encoded()[:labelHashLength]
}

// isUploadName reports whether name has the form that uploadName produces.
func isUploadName(name string) bool {
	id, labelHash, _ := strings.Cut(name, ".")

	parsed, err := uuid.Parse(id)
	if err != nil || parsed.String() != id {
		return false
	}

	return len(labelHash) == labelHashLength && strings.Trim(labelHash, "0123456789abcdef") == ""
}

// New starts an upload. The label ties the upload to a scope of the caller's choice, such as a repository, and must be
// passed to Find again. The data is hashed with alg as it arrives, or with SHA-256 if alg is empty.
//
// New returns disk.ErrNoSpace if UploadSpace bytes don't fit on the disk, and disk.ErrFaulty if the disk refuses
// writes.
func (us *Uploads) New(label string, alg digest.Algorithm) (*Upload, error) {
	if err := us.Admit(UploadSpace); err != nil {
		return nil, err
	}

	alg = cmp.Or(alg, digest.SHA256)
	u := &Upload{
		name:      uploadName(label, us.idPrefix+uuid.New().String()[len(us.idPrefix):]),
		label:     label,
		hashes:    hashers{alg: newHasher(alg)},
		algorithm: alg,
		lastUsed:  time.Now(),
	}

	// Create the file now, so that even an empty upload survives a restart.
	if err := createFile(us.s.path("uploads", u.name)); err != nil {
		return nil, fmt.Errorf("begin an upload: %w", us.s.Disk.Wrap(err))
	}

	us.add(u)
	return u, nil
}

// load registers the uploads that were in progress before a restart, and removes hash states whose upload is gone.
func (us *Uploads) load() error {
	us.idPrefix, _, _ = strings.Cut(uuid.New().String(), "-")

	entries, listErr := os.ReadDir(us.s.path("uploads"))

	for _, entry := range entries {
		info, err := entry.Info()
		if err != nil || !info.Mode().IsRegular() || !isUploadName(entry.Name()) {
			continue
		}

		// A wrong clock may have left a modification time in the future, which would delay the upload's expiry.
		lastUsed := info.ModTime()
		if lastUsed.After(time.Now()) {
			lastUsed = time.Now()
		}

		us.add(&Upload{name: entry.Name(), size: info.Size(), loaded: info.Size(), hashes: hashers{}, lastUsed: lastUsed})
	}

	for _, entry := range entries {
		name, hasSuffix := strings.CutSuffix(entry.Name(), hashStateSuffix)
		isHashState := hasSuffix && isUploadName(name) && !entry.IsDir()
		if isHashState && us.all[name] == nil {
			_ = os.Remove(us.s.path("uploads", entry.Name()))
		}
	}

	return listErr
}

// add finishes initializing an upload, and registers it.
func (us *Uploads) add(u *Upload) {
	u.s = us.s
	u.mu = &us.mu
	u.writer = make(chan struct{}, 1)
	u.ended = make(chan struct{})

	us.mu.Lock()
	defer us.mu.Unlock()
	us.all[u.name] = u
	us.unlinked[u] = true
}

// Find returns the upload with the given ID, provided that it was created with the same label. A committed upload can
// still be found for about ten minutes. Find returns ErrUploadUnknown if there is no such upload.
func (us *Uploads) Find(label, id string) (*Upload, error) {
	name := uploadName(label, id)

	us.mu.Lock()
	defer us.mu.Unlock()

	u, ok := us.all[name]
	if !ok {
		return nil, ErrUploadUnknown
	}

	u.label = label
	return u, nil
}

// PredatesRestart reports whether an upload with this ID would have begun before the store was opened. A restart
// forgets the committed uploads, even if their clients never got a response, and a power failure can lose open ones.
func (us *Uploads) PredatesRestart(id string) bool {
	_, err := uuid.Parse(id)
	return err == nil && !strings.HasPrefix(id, us.idPrefix)
}

// Bytes returns the total size of the uploads in progress whose label satisfies match. It leaves out uploads that have
// been idle for more than ten minutes: clients rarely resume those, and they are removed if the disk fills up.
func (us *Uploads) Bytes(match func(label string) bool) int64 {
	now := time.Now()

	var total int64
	for u := range us.eachUnlinked {
		if u.idle(now) <= idleTTLWhenFull && match(u.label) {
			// The client may be sending the bytes from before a restart again, and they must not count twice.
			total += max(u.loaded, u.size-u.loaded)
		}
	}

	return total
}

// Open returns the number of uploads that are neither committed nor canceled.
func (us *Uploads) Open() int {
	count := 0
	for u := range us.eachUnlinked {
		if u.isOpen() {
			count++
		}
	}

	return count
}

// eachUnlinked iterates over the unlinked uploads while holding us.mu.
func (us *Uploads) eachUnlinked(yield func(*Upload) bool) {
	us.mu.Lock()
	defer us.mu.Unlock()

	for u := range us.unlinked {
		if !yield(u) {
			return
		}
	}
}

// unlinkedDigests returns the digests of the uploads that are between Commit and Linked. Garbage collection must spare
// these blobs, even if no repository references them yet.
func (us *Uploads) unlinkedDigests() map[digest.Digest]bool {
	digests := make(map[digest.Digest]bool)
	for u := range us.eachUnlinked {
		if u.digest != "" {
			digests[u.digest] = true
		}
	}

	return digests
}

// expire removes the uploads that have been idle for longer than ttl, and forgets committed ones after committedTTL.
func (us *Uploads) expire(ttl time.Duration) {
	us.mu.Lock()
	all := slices.Collect(maps.Values(us.all))
	us.mu.Unlock()

	now := time.Now()
	for _, u := range all {
		u.removeIf(func() bool {
			if u.isLocked() {
				return false
			}

			idle := now.Sub(u.lastUsed)
			committed := u.digest != ""
			return idle > ttl || (committed && idle > committedTTL)
		})
	}
}

// removeBroken removes uploads whose last request broke off, for as long as lacks reports a shortage of space. Most
// clients start a new upload instead of resuming such a one.
func (us *Uploads) removeBroken(lacks func(n int64) bool) {
	for _, u := range slices.Collect(us.eachUnlinked) {
		if !lacks(0) {
			return
		}
		u.removeIf(func() bool { return u.brokeOff && u.isOpen() && !u.isLocked() })
	}
}

// TotalBytes returns the size of all uploads that are neither committed nor canceled, however long they have been idle.
func (us *Uploads) TotalBytes() (total int64) {
	for u := range us.eachUnlinked {
		if u.isOpen() {
			total += u.size
		}
	}
	return total
}

// forget removes a committed upload from memory, unless Commit was called again after Linked. The caller must hold
// us.mu.
func (us *Uploads) forget(u *Upload) {
	if !us.unlinked[u] {
		u.gone = true
		delete(us.all, u.name)
	}
}

// hashers holds the running hashes of an upload, by algorithm. If a client commits the upload with a different
// algorithm than it started with, the file is read once more to compute that hash.
type hashers map[digest.Algorithm]*hasher

// Upload is a blob that a client is sending. Its data survives a restart. Only the request that holds the upload's Lock
// may call Append and Commit. The other methods are safe for concurrent use.
type Upload struct {
	// MayLackStart is the caller's mark for an upload that replaces one on another node. A restart clears it.
	MayLackStart atomic.Bool

	s      *Store
	name   string        // the name of the upload's file
	writer chan struct{} // holds a token between Lock and Unlock
	ended  chan struct{} // closed when the upload is committed, removed or rewritten

	// Only the request that holds the Lock uses these fields.
	hashes        hashers
	lastBodyStart int64 // the file position of the last request body that was sent without an offset

	// mu points to Uploads.mu, and guards the fields below. Only the request that holds the Lock changes size, algorithm
	// and digest, so that request can read them without mu.
	mu          *sync.Mutex
	size        int64
	loaded      int64            // the size with which the upload was found after a restart
	algorithm   digest.Algorithm // the algorithm that the data is hashed with as it arrives
	became      digest.Digest    // the digest that State reports once the blob is stored
	digest      digest.Digest    // set by Commit just before the blob is stored
	gone        bool             // whether the upload has been removed
	label       string           // empty after a restart, until Find sets it again
	lastUsed    time.Time
	reported    int64 // the size that the client was last told
	failedBytes int64 // how many bytes at the end of the file come from a request that has failed
	brokeOff    bool  // whether the latest request has failed on the client's side
}

func (u *Upload) path() string { return u.s.path("uploads", u.name) }

func (u *Upload) open() (*os.File, error) {
	f, err := openPath(u.path(), os.O_RDWR)
	if errors.Is(err, os.ErrNotExist) {
		return nil, ErrUploadUnknown
	}

	return f, disk.Wrap(err)
}

// ID returns the UUID by which Uploads.Find finds the upload on this node.
func (u *Upload) ID() string { return strings.TrimSuffix(u.name, filepath.Ext(u.name)) }

// Size returns the number of bytes received.
func (u *Upload) Size() int64 {
	u.mu.Lock()
	defer u.mu.Unlock()
	return u.size
}

// IsCommitted reports whether the upload has become a blob.
func (u *Upload) IsCommitted() bool {
	u.mu.Lock()
	defer u.mu.Unlock()
	return u.digest != ""
}

// ReportSize is like Size, for a caller that tells the client where to continue.
func (u *Upload) ReportSize() int64 {
	u.mu.Lock()
	defer u.mu.Unlock()

	u.reported = u.size
	u.brokeOff = false
	return u.size
}

// noteOutcome records how a request has ended. stored is how many bytes of its body are at the end of the file.
func (u *Upload) noteOutcome(stored int64, err error) {
	u.mu.Lock()
	defer u.mu.Unlock()

	u.brokeOff = err != nil && !disk.IsRefused(err)
	if err == nil {
		u.failedBytes = 0
	} else if stored > 0 {
		u.failedBytes = stored
	}
}

// Idle returns the time since a request last wrote to the upload. It returns -1 while a request is writing, and the
// maximum Duration once the upload is committed or removed.
func (u *Upload) Idle(now time.Time) time.Duration {
	u.mu.Lock()
	defer u.mu.Unlock()
	return u.idle(now)
}

// idle is Idle for callers that hold u.mu.
func (u *Upload) idle(now time.Time) time.Duration {
	// An upload counts as busy during its Commit too, because a failed Commit reopens it.
	busy := u.isLocked() && u.s.Uploads.unlinked[u]
	if busy {
		return -1
	}
	if !u.isOpen() {
		return math.MaxInt64
	}

	return max(0, now.Sub(u.lastUsed))
}

func (u *Upload) isOpen() bool { return !u.gone && u.digest == "" }

func (u *Upload) isLocked() bool { return len(u.writer) > 0 }

// Lock gives the caller exclusive write access until Unlock. If another request holds the lock, Lock waits. It returns
// ErrUploadBusy if the timeout expires, or ctx.Err() if ctx ends first.
func (u *Upload) Lock(ctx context.Context, timeout time.Duration) error {
	// Take a free lock even if ctx has ended, because the client may have sent its whole request before disconnecting.
	select {
	case u.writer <- struct{}{}:
		return nil
	default:
	}

	select {
	case u.writer <- struct{}{}:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	case <-time.After(timeout):
		return ErrUploadBusy
	}
}

// Unlock releases the lock that Lock acquired, so that the next request can write.
func (u *Upload) Unlock() { <-u.writer }

// Append adds the content of r to the end of the upload, and returns the number of bytes added. If reading r fails, the
// bytes read until then stay in the upload. offset must be the upload's current size, or -1 to skip that check.
//
// Append returns ErrOffset if the offset is wrong or the upload is committed, ErrUploadUnknown if the upload was
// removed, ErrLost if the disk lost its data, disk.ErrNoSpace if the disk is full, and disk.ErrFaulty if the disk
// refuses writes.
func (u *Upload) Append(offset int64, r io.Reader) (int64, error) {
	committed := u.digest != ""
	wrongOffset := offset >= 0 && offset != u.size
	if committed || wrongOffset {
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

	file := appender{s: u.s, f: f}
	start := u.size

	var skipped int64
	if offset < 0 {
		r, skipped, err = u.skipResent(f, r)
	}
	if err == nil {
		err = u.copyFrom(r, &file, buf)
	}

	bodyStart := start - skipped
	u.noteOutcome(u.size-bodyStart, err)
	if offset < 0 && u.size > bodyStart {
		u.lastBodyStart = bodyStart
	}

	// Lost data takes precedence over other errors, because the upload can't be resumed after it.
	if lostErr := file.wait(); lostErr != nil {
		err = lostErr
	}
	if errors.Is(err, ErrLost) {
		_ = u.Cancel()
	}

	return u.size - start, errors.Join(err, disk.Wrap(f.Close()))
}

// copyFrom writes the content of r to the upload's file. It fills buf before each write, because a read from a TLS
// connection returns only 16 KiB.
func (u *Upload) copyFrom(r io.Reader, file *appender, buf *[bufferSize]byte) error {
	// The bytes that wait for their write are buf[start:end]. Aligned writes let the kernel cache the file in large
	// pages, which it writes and sends faster.
	start := int(u.size % bufferSize)
	end := start

	flush := func() error {
		waiting := buf[start:end]
		start = end

		// Skip empty writes, so that requests without data don't keep an upload from expiring.
		if len(waiting) == 0 {
			return nil
		}
		return u.write(file, waiting)
	}

	flushed := make(chan error, 1)
	for {
		// The timer runs only during the read, so the two calls of flush never overlap.
		timer := time.AfterFunc(flushDelay, func() { flushed <- flush() })
		n, readErr := r.Read(buf[end:])
		if !timer.Stop() {
			if err := <-flushed; err != nil {
				return err
			}
		}

		end += n
		if end < bufferSize && readErr == nil {
			continue
		}

		if err := flush(); err != nil {
			return err
		}
		if readErr == io.EOF {
			return nil
		}
		if readErr != nil {
			return readErr
		}

		start, end = 0, 0
	}
}

// write appends p to the upload's file. It updates the size and the hashes even if only a part of p was written.
func (u *Upload) write(file *appender, p []byte) error {
	if file.allowance < int64(len(p)) {
		if err := u.s.Uploads.Admit(UploadSpace); err != nil {
			return err
		}
		file.allowance = UploadSpace
	}

	n, err := file.write(p, u.size, UploadSpace)
	for _, h := range u.hashes {
		_, _ = h.Write(p[:n]) // Writing to a hash never fails.
	}

	u.mu.Lock()
	u.size += int64(n)
	u.lastUsed = time.Now()
	gone := u.gone
	u.mu.Unlock()

	if gone {
		return ErrUploadUnknown
	}

	if grown := u.s.Uploads.Grown; grown != nil {
		grown(u, u.size)
	}
	if err != nil {
		return err
	}

	interval := hashStateInterval * u.s.largeSize
	crossedCheckpoint := u.size%interval < int64(n)
	if crossedCheckpoint {
		return u.saveHash(file)
	}

	return nil
}

// Linked tells the store that the attempt to link the committed blob to a repository is over: the link is in the Raft
// log, or was refused. Between Commit and Linked, for about ten minutes at most, garbage collection spares the blob
// even though no repository references it.
func (u *Upload) Linked() {
	us := u.s.Uploads
	us.mu.Lock()
	defer us.mu.Unlock()

	delete(us.unlinked, u)
	us.linked = append(us.linked, u)

	if len(us.linked) > maxCommitted {
		us.forget(us.linked[0])
		us.linked = us.linked[1:]
	}
}

// Cancel ends the upload and deletes its data. A request that is writing to the upload fails with ErrUploadUnknown.
// Cancel itself returns ErrUploadUnknown if the upload was already committed or removed.
func (u *Upload) Cancel() error {
	if !u.removeIf(u.isOpen) {
		return ErrUploadUnknown
	}

	return nil
}

// removeIf removes the upload and its file if condition returns true, and reports whether it did so. It calls condition
// while holding u.mu.
func (u *Upload) removeIf(condition func() bool) bool {
	u.mu.Lock()
	if !condition() {
		u.mu.Unlock()
		return false
	}

	hasFile := u.isOpen()
	u.gone = true
	u.end("")
	delete(u.s.Uploads.all, u.name)
	delete(u.s.Uploads.unlinked, u)
	u.mu.Unlock()

	if hasFile {
		_ = disk.Free(u.path()) // A slow node that tails the upload must not keep its space in use.
		_ = os.Remove(u.path() + hashStateSuffix)
	}

	return true
}

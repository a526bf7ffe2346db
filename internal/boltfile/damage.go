package boltfile

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"os"
	"runtime/debug"
	"slices"
	"strings"
	"syscall"

	bolt "go.etcd.io/bbolt"

	"pier/internal/disk"
)

// DamagedError reports that a file is corrupt and can no longer be used.
type DamagedError struct {
	Path   string
	Reason error
}

// Error names the file and describes the damage.
func (e *DamagedError) Error() string { return fmt.Sprintf("%s is damaged (%v)", e.Path, e.Reason) }

// Unwrap returns e.Reason.
func (e *DamagedError) Unwrap() error { return e.Reason }

// PanicError reports a panic or a memory fault. By itself, it doesn't tell a damaged file from a bug.
type PanicError struct {
	Value any
	Stack string
}

// Error describes the panic in one line, without its stack.
func (e *PanicError) Error() string { return fmt.Sprint("panic: ", e.Value) }

// StackOf returns the stack of the *PanicError that err wraps, or "" if there is none.
func StackOf(err error) string {
	if panicked, ok := errors.AsType[*PanicError](err); ok {
		return panicked.Stack
	}

	return ""
}

// Catch calls use, a function that accesses a memory-mapped file, and returns that function's error. If use panics, or
// faults by reading beyond the end of the file, Catch returns a *PanicError instead of letting the process crash. It
// protects only the calling goroutine.
func Catch(use func() error) (err error) {
	previous := debug.SetPanicOnFault(true)
	defer debug.SetPanicOnFault(previous)

	defer func() {
		if value := recover(); value != nil {
			err = &PanicError{Value: value, Stack: string(debug.Stack())}
		}
	}()

	return use()
}

// Guard is like Catch, but blames a panic on the file at path, and wraps it in a *DamagedError. Use it only around code
// that opens, checks or copies the file, and never around Pier's queries and commands, whose panics may be bugs.
func Guard(path string, use func() error) error {
	err := Catch(use)
	if _, panicked := err.(*PanicError); panicked {
		return &DamagedError{Path: path, Reason: err}
	}

	return err
}

// bbolt v1.5.0 doesn't wrap the causes of these two errors, so they can be recognized only by their text.
const (
	resizeError = "file resize error: "
	syncError   = "file sync error: "
)

// IsFull reports whether err means that a write failed because the disk is full, and can be retried once there is free
// space. A failed fsync doesn't count, because the kernel may already have dropped the unwritten pages.
func IsFull(err error) bool {
	if err == nil {
		return false
	}

	text := err.Error()
	if strings.Contains(text, resizeError) {
		return strings.HasSuffix(text, syscall.ENOSPC.Error()) || strings.HasSuffix(text, syscall.EDQUOT.Error())
	}

	pathErr, ok := errors.AsType[*os.PathError](err)
	return disk.IsFull(err) && ok && pathErr.Op != "sync"
}

// IsFault reports whether err means that the operating system refused to write or sync a file. That includes a full
// disk, so check IsFull first.
func IsFault(err error) bool {
	if err == nil {
		return false
	}
	if _, damaged := errors.AsType[*DamagedError](err); damaged {
		return false
	}

	_, isErrno := errors.AsType[syscall.Errno](err)
	if isErrno && !errors.Is(err, syscall.ENOMEM) {
		return true
	}

	text := err.Error()
	return strings.Contains(text, resizeError) || strings.Contains(text, syncError)
}

// Open checks a database file with Check and then opens it, creating it if necessary. It returns a *DamagedError if the
// file is corrupt, and passes on any error from bolt.Open.
func Open(path string, options *bolt.Options) (*bolt.DB, error) {
	if err := Check(path, options); err != nil {
		return nil, err
	}

	return OpenUnchecked(path, options)
}

// OpenUnchecked is like Open, and returns the same errors, but skips the check. Use it only if TakeClean has returned
// true and the file was closed with a freelist, and call DeferCheck next.
func OpenUnchecked(path string, options *bolt.Options) (*bolt.DB, error) {
	var db *bolt.DB
	err := Guard(path, func() (err error) {
		db, err = bolt.Open(path, 0o600, options)
		return err
	})
	return db, err
}

// Check reads a database file from the disk, and returns a *DamagedError if any of its pages would make bbolt fail. A
// missing or empty file passes. If a writer keeps the file locked for options.Timeout, Check returns bbolt's
// ErrTimeout.
func Check(path string, options *bolt.Options) error { return checkFile(path, options, DropPageCache) }

// CheckCached is like Check, and returns the same errors, but reads from the page cache where it can. That is enough if
// TakeClean has returned true, because only a failed write makes the cache differ from the disk.
func CheckCached(path string, options *bolt.Options) error {
	return checkFile(path, options, (*os.File).Sync)
}

func checkFile(path string, options *bolt.Options, flush func(*os.File) error) error {
	if err := markedDamage(path); err != nil {
		return err
	}

	f, err := os.Open(path)
	if errors.Is(err, os.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	defer func() { _ = f.Close() }()

	if err := flush(f); err != nil {
		return fmt.Errorf("read %s from the disk: %w", path, err)
	}

	info, err := f.Stat()
	if err != nil {
		return err
	}
	if info.Size() == 0 {
		return nil
	}

	return Guard(path, func() error {
		data, err := mapFile(f)
		if err != nil {
			return err
		}
		defer func() { _ = syscall.Munmap(data) }()

		return View(path, options.Timeout, func(tx *bolt.Tx) error {
			w, err := newWalk(tx, data)
			if err != nil {
				return err
			}

			return w.run(context.Background())
		})
	})
}

// CheckTree checks the B+tree that a read transaction sees, while the database at path is in use. It returns a
// *DamagedError if a page is corrupt, and the context's error if ctx ends first.
func CheckTree(ctx context.Context, path string, tx *bolt.Tx) error {
	return Guard(path, func() error {
		w, err := newWalk(tx, mappedPages(tx))
		if err != nil {
			return err
		}

		w.path = path // The file may have been renamed since it was opened.
		w.freelist = math.MaxUint64
		return w.check(ctx)
	})
}

// newWalk prepares a check of the B+tree and the freelist that a transaction sees. data is the whole mapped file.
// The freelist is only valid if no later transaction has been committed yet, because commits overwrite the meta pages.
func newWalk(tx *bolt.Tx, data []byte) (*walk, error) {
	path := tx.DB().Path()
	if tx.Size() > int64(len(data)) {
		reason := fmt.Errorf("the file has only %d of %d bytes", len(data), tx.Size())
		return nil, &DamagedError{Path: path, Reason: reason}
	}

	// bbolt alternates between the two meta pages at the start of the file.
	pageSize := uint64(tx.DB().Info().PageSize)
	meta := rawPage(data)
	if meta.transaction() != uint64(tx.ID()) {
		meta = data[pageSize:]
	}

	return &walk{
		path:     path,
		data:     data,
		pageSize: pageSize,
		root:     uint64(tx.Cursor().Bucket().Root()),
		freelist: meta.freelist(),
		seen:     make([]bool, uint64(tx.Size())/pageSize),
	}, nil
}

// readAheadBytes is how much of a file is loaded at a time. A check can be interrupted between these steps.
const readAheadBytes = 16 << 20

// run returns a *DamagedError if a page is corrupt, and the context's error if ctx ends first.
func (w *walk) run(ctx context.Context) error {
	used := w.data[:uint64(len(w.seen))*w.pageSize]
	for chunk := range slices.Chunk(used, readAheadBytes) {
		if err := ctx.Err(); err != nil {
			return err
		}
		readAhead(chunk)
	}

	return w.check(ctx)
}

// check is like run, but doesn't read ahead, which would load the free pages too.
func (w *walk) check(ctx context.Context) error {
	w.interrupted = ctx.Err
	err := w.checkPages()
	if err == nil || errors.Is(err, ctx.Err()) {
		return err
	}

	return &DamagedError{Path: w.path, Reason: err}
}

func (w *walk) checkPages() error {
	if _, err := w.checkTree(w.root, nil, nil); err != nil {
		return err
	}

	return w.checkFreelist()
}

// These constants describe bbolt's file format. A page consists of a header, one element for each key, and then the
// keys and values themselves. Numbers are in the machine's byte order. The fields and their sizes in bytes are:
//
//	header:         page ID (8), flags (2), element count (2), overflow page count (4)
//	branch element: key position (4), key size (4), child page ID (8)
//	leaf element:   flags (4), key position (4), key size (4), value size (4)
//
// A key's position is relative to its element, and a value directly follows its key.
const (
	headerSize  = 16
	elementSize = 16

	// The flags in a page header give the type of the page.
	branchFlag = 1
	leafFlag   = 2
	freeFlag   = 16

	// bucketFlag marks a leaf element whose value is a nested bucket. Such a value begins with a header of
	// bucketHeaderSize bytes, whose first field is the ID of the bucket's root page.
	bucketFlag       = 1
	bucketHeaderSize = 16

	// These are the offsets of the page size, the freelist's page ID and the transaction ID in a meta page.
	metaPageSize    = 24
	metaFreelist    = 48
	metaTransaction = 64

	// metaSize is the number of bytes that a meta page uses.
	metaSize = 80
)

// rawPage decodes the bytes of a page. If a corrupt field points outside the page, the methods panic, and Guard turns
// that into a *DamagedError.
type rawPage []byte

func (p rawPage) id() uint64       { return binary.NativeEndian.Uint64(p) }
func (p rawPage) flags() uint16    { return binary.NativeEndian.Uint16(p[8:]) }
func (p rawPage) count() int       { return int(binary.NativeEndian.Uint16(p[10:])) }
func (p rawPage) overflow() uint64 { return uint64(binary.NativeEndian.Uint32(p[12:])) }

// These two methods apply only to meta pages.
func (p rawPage) freelist() uint64    { return binary.NativeEndian.Uint64(p[metaFreelist:]) }
func (p rawPage) transaction() uint64 { return binary.NativeEndian.Uint64(p[metaTransaction:]) }

func elementOffset(i int) uint64 { return uint64(headerSize + i*elementSize) }

// field returns the nth 4-byte field of element i.
func (p rawPage) field(i int, n uint64) uint64 {
	return uint64(binary.NativeEndian.Uint32(p[elementOffset(i)+4*n:]))
}

// key returns the key of element i of a branch or leaf page.
func (p rawPage) key(i int) []byte {
	var positionField uint64
	if p.flags() == leafFlag {
		positionField = 1
	}

	start := elementOffset(i) + p.field(i, positionField)
	return p[start : start+p.field(i, positionField+1)]
}

// child returns the ID of the page that element i of a branch page points to.
func (p rawPage) child(i int) uint64 {
	return binary.NativeEndian.Uint64(p[elementOffset(i)+8:])
}

// value returns the value of element i of a leaf page.
func (p rawPage) value(i int) (value []byte, isBucket bool) {
	start := elementOffset(i) + p.field(i, 1) + p.field(i, 2)
	return p[start : start+p.field(i, 3)], p.field(i, 0)&bucketFlag != 0
}

// walk holds the state of one pass over all reachable pages of a file.
type walk struct {
	path     string
	data     []byte
	pageSize uint64
	root     uint64 // the ID of the tree's root page
	freelist uint64 // the ID of the freelist's first page
	seen     []bool // records by page ID which pages have been visited

	interrupted func() error // returns an error if the walk should end early
}

// checkTree checks a page and all pages below it, and returns their last key. The keys must be sorted, with
// low <= key < high. A nil bound doesn't restrict them.
func (w *walk) checkTree(id uint64, low, high []byte) (last []byte, err error) {
	if err := w.interrupted(); err != nil {
		return nil, err
	}

	page, err := w.visit(id, branchFlag, leafFlag)
	if err != nil {
		return nil, err
	}

	return w.checkElements(id, page, low, high)
}

// visit returns a page together with its overflow pages, and marks them as seen. It fails if the page has none of the
// expected types, or if it was seen before.
func (w *walk) visit(id uint64, expectedTypes ...uint16) (rawPage, error) {
	pageCount := uint64(len(w.seen))
	if id >= pageCount {
		return nil, fmt.Errorf("page %d is beyond the end of the database", id)
	}

	page := rawPage(w.data[id*w.pageSize:])
	span := page.overflow() + 1
	if page.id() != id || !slices.Contains(expectedTypes, page.flags()) || id+span > pageCount {
		return nil, fmt.Errorf("page %d has a damaged header", id)
	}

	for i := range span {
		if err := w.mark(id + i); err != nil {
			return nil, err
		}
	}

	// Limit the capacity too, so that reading past these pages causes a panic for Guard to catch.
	size := span * w.pageSize
	return page[:size:size], nil
}

// mark records a reference to a page. In an intact file, no page is referenced twice.
func (w *walk) mark(id uint64) error {
	if id >= uint64(len(w.seen)) || w.seen[id] {
		return fmt.Errorf("page %d is used twice, or is beyond the end of the database", id)
	}

	w.seen[id] = true
	return nil
}

// checkElements does the work of checkTree for a page that has already been located. id is used only in error messages.
func (w *walk) checkElements(id uint64, page rawPage, low, high []byte) (last []byte, err error) {
	last = low
	for i := range page.count() {
		key := page.key(i)

		// Keys must increase strictly, except that the first key may equal the lower bound.
		order := bytes.Compare(key, last)
		tooLow := last != nil && (order < 0 || (order == 0 && i > 0))
		tooHigh := high != nil && bytes.Compare(key, high) >= 0
		if tooLow || tooHigh {
			return nil, fmt.Errorf("the keys of page %d are out of order", id)
		}

		if page.flags() == leafFlag {
			if err := w.checkValue(id, page, i); err != nil {
				return nil, err
			}
			last = key
			continue
		}

		nextKey := high
		if i+1 < page.count() {
			nextKey = page.key(i + 1)
		}

		last, err = w.checkTree(page.child(i), key, nextKey)
		if err != nil {
			return nil, err
		}
	}

	return last, nil
}

// checkValue checks that the value of a leaf's element i lies within the page, and descends into it if it is a bucket.
func (w *walk) checkValue(id uint64, leaf rawPage, i int) error {
	value, isBucket := leaf.value(i)
	if !isBucket {
		return nil
	}

	if root := binary.NativeEndian.Uint64(value); root != 0 {
		_, err := w.checkTree(root, nil, nil)
		return err
	}

	// A small bucket has no pages of its own. Its only leaf is stored inline, after the bucket's header.
	inline := rawPage(slices.Clip(value[bucketHeaderSize:]))
	if inline.flags() != leafFlag {
		return fmt.Errorf("page %d has a damaged bucket", id)
	}

	_, err := w.checkElements(id, inline, nil, nil)
	return err
}

// checkFreelist checks that no page is both free and in use. It must run after checkTree has marked the pages in use.
func (w *walk) checkFreelist() error {
	if w.freelist == math.MaxUint64 {
		// The transaction didn't store a freelist.
		return nil
	}

	page, err := w.visit(w.freelist, freeFlag)
	if err != nil {
		return err
	}

	count := uint64(page.count())
	freeIDs := page[headerSize:]
	if count == math.MaxUint16 {
		// The real count didn't fit into the header, so it is stored as the list's first element.
		count = binary.NativeEndian.Uint64(freeIDs)
		freeIDs = freeIDs[8:]
	}

	for i := range count {
		if err := w.mark(binary.NativeEndian.Uint64(freeIDs[8*i:])); err != nil {
			return fmt.Errorf("check the list of free pages: %w", err)
		}
	}

	return nil
}

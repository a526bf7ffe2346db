package boltfile

import (
	"bytes"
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
)

// DamagedError reports a file that is damaged and can't be used any more.
type DamagedError struct {
	Path   string
	Reason error
}

func (e *DamagedError) Error() string { return fmt.Sprintf("%s is damaged (%v)", e.Path, e.Reason) }

func (e *DamagedError) Unwrap() error { return e.Reason }

// Guard calls use, and returns a *DamagedError if use panics or reads memory beyond the file's end.
func Guard(path string, use func() error) (err error) {
	defer debug.SetPanicOnFault(debug.SetPanicOnFault(true))
	defer func() {
		if reason := recover(); reason != nil {
			err = &DamagedError{Path: path, Reason: fmt.Errorf("%v", reason)}
		}
	}()
	return use()
}

// bbolt v1.5.0 reports only the text of these errors.
const (
	resizeError = "file resize error: "
	syncError   = "file sync error: "
)

// IsFull reports whether err says that a write failed because the disk is full. A failed fsync doesn't count: its pages
// may be lost, so trying again wouldn't help.
func IsFull(err error) bool {
	var write *os.PathError
	if err != nil && strings.Contains(err.Error(), resizeError) {
		return strings.HasSuffix(err.Error(), syscall.ENOSPC.Error()) ||
			strings.HasSuffix(err.Error(), syscall.EDQUOT.Error())
	}
	full := errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT)
	return full && errors.As(err, &write) && write.Op != "sync"
}

// IsFault reports whether err says that the system has refused to write or sync a file. Check IsFull first.
func IsFault(err error) bool {
	if _, damaged := errors.AsType[*DamagedError](err); damaged || err == nil {
		return false
	}
	_, system := errors.AsType[syscall.Errno](err)
	return system && !errors.Is(err, syscall.ENOMEM) ||
		strings.Contains(err.Error(), resizeError) || strings.Contains(err.Error(), syncError)
}

// Open checks all pages of a file and opens it. It makes the file if it is missing. It returns a *DamagedError if the
// file is damaged.
func Open(path string, options *bolt.Options) (db *bolt.DB, err error) {
	if err := Check(path, options); err != nil {
		return nil, err
	}
	err = Guard(path, func() error {
		db, err = bolt.Open(path, 0o600, options)
		return err
	})
	return db, err
}

// Check returns a *DamagedError if bbolt would fail at a page of the file. A missing or empty file passes.
func Check(path string, options *bolt.Options) error {
	f, err := os.Open(path)
	if errors.Is(err, os.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	defer func() { _ = f.Close() }()
	if err := DropPageCache(f); err != nil {
		return fmt.Errorf("read %s from the disk: %w", path, err)
	}
	info, err := f.Stat()
	if err != nil || info.Size() == 0 {
		return err
	}
	return Guard(path, func() error {
		data, err := syscall.Mmap(int(f.Fd()), 0, int(info.Size()), syscall.PROT_READ, syscall.MAP_SHARED)
		if err != nil {
			return fmt.Errorf("map %s: %w", path, err)
		}
		defer func() { _ = syscall.Munmap(data) }()
		return View(path, options.Timeout, func(tx *bolt.Tx) error {
			if tx.Size() > info.Size() {
				short := fmt.Errorf("it has only %d of %d bytes", info.Size(), tx.Size())
				return &DamagedError{Path: path, Reason: short}
			}
			readAhead(data[:tx.Size()])
			size := uint64(tx.DB().Info().PageSize)
			w := walk{data: data, pageSize: size, seen: make([]bool, uint64(tx.Size())/size)}
			_, err := w.page(uint64(tx.Cursor().Bucket().Root()), nil, nil)
			if err == nil {
				err = w.freePages(uint64(tx.ID()))
			}
			if err != nil {
				return &DamagedError{Path: path, Reason: err}
			}
			return nil
		})
	})
}

// The layout of a page, in the byte order of the machine: a header, an element for each key, and the keys and values.
const (
	headerSize  = 16 // id (8), flags (2), count (2), overflow pages (4)
	elementSize = 16 // branch: position (4), key size (4), page (8); leaf: flags, position, and both sizes (4 each)
	branchFlag  = 1
	leafFlag    = 2
	freeFlag    = 16
	bucketFlag  = 1
)

// walk visits all pages that can be reached from a root.
type walk struct {
	data     []byte
	pageSize uint64
	seen     []bool
}

// page checks a page and all pages below it, and returns the last key. Keys must be in order, with min <= key < end.
func (w *walk) page(id uint64, min, end []byte) (last []byte, err error) {
	page, err := w.take(id, branchFlag, leafFlag)
	if err != nil {
		return nil, err
	}
	return w.elements(id, page, min, end)
}

// take returns a page with its overflow pages. It fails if the page's flag isn't in kinds, or it was visited before.
func (w *walk) take(id uint64, kinds ...uint16) ([]byte, error) {
	if id >= uint64(len(w.seen)) {
		return nil, fmt.Errorf("page %d is beyond the last one", id)
	}
	page, order := w.data[id*w.pageSize:], binary.NativeEndian
	pages := uint64(order.Uint32(page[12:])) + 1
	if order.Uint64(page) != id || !slices.Contains(kinds, order.Uint16(page[8:])) || id+pages > uint64(len(w.seen)) {
		return nil, fmt.Errorf("page %d has a damaged header", id)
	}
	for i := id; i < id+pages; i++ {
		if err := w.mark(i); err != nil {
			return nil, err
		}
	}
	return page[: pages*w.pageSize : pages*w.pageSize], nil // reading beyond these pages panics, which Guard catches
}

func (w *walk) mark(id uint64) error {
	if id >= uint64(len(w.seen)) || w.seen[id] {
		return fmt.Errorf("page %d is used twice, or beyond the last one", id)
	}
	w.seen[id] = true
	return nil
}

// elements checks the keys and values of a page. The page of a small bucket is inside a value of another page; id is
// then the number of that other page.
func (w *walk) elements(id uint64, page, min, end []byte) (last []byte, err error) {
	order := binary.NativeEndian
	leaf, count := order.Uint16(page[8:]) == leafFlag, int(order.Uint16(page[10:]))
	number := func(i, field int) uint64 { return uint64(order.Uint32(page[headerSize+i*elementSize+4*field:])) }
	position := 0 // the field that has a key's position; the next field has its size
	if leaf {
		position = 1
	}
	key := func(i int) []byte {
		at := uint64(headerSize+i*elementSize) + number(i, position)
		return page[at : at+number(i, position+1)]
	}
	last = min
	for i := range count {
		k := key(i)
		c := bytes.Compare(last, k)
		if last != nil && (c > 0 || c == 0 && i > 0) || end != nil && bytes.Compare(k, end) >= 0 {
			return nil, fmt.Errorf("the keys of page %d are out of order", id)
		}
		if !leaf {
			next := end
			if i+1 < count {
				next = key(i + 1)
			}
			if last, err = w.page(order.Uint64(page[headerSize+i*elementSize+8:]), k, next); err != nil {
				return nil, err
			}
			continue
		}
		last = k
		at := uint64(headerSize+i*elementSize) + number(i, 1) + number(i, 2)
		value := page[at : at+number(i, 3)]
		if number(i, 0)&bucketFlag == 0 {
			continue
		}
		if root := order.Uint64(value); root != 0 {
			_, err = w.page(root, nil, nil)
		} else if small := value[headerSize:]; order.Uint16(small[8:]) == leafFlag {
			_, err = w.elements(id, small[:len(small):len(small)], nil, nil)
		} else {
			err = fmt.Errorf("page %d has a damaged bucket", id)
		}
		if err != nil {
			return nil, err
		}
	}
	return last, nil
}

// freePages checks that no page is both free and in use. It reads the list of free pages that the transaction has
// stored, if there is one.
func (w *walk) freePages(transaction uint64) error {
	order := binary.NativeEndian
	meta := w.data[:w.pageSize] // bbolt writes the first two pages in turn: free list at 48, transaction at 64
	if order.Uint64(meta[64:]) != transaction {
		meta = w.data[w.pageSize:]
	}
	id := order.Uint64(meta[48:])
	if id == math.MaxUint64 {
		return nil
	}
	page, err := w.take(id, freeFlag)
	if err != nil {
		return err
	}
	count, list := uint64(order.Uint16(page[10:])), page[headerSize:]
	if count == math.MaxUint16 { // the count didn't fit, so it is the first element
		count, list = order.Uint64(list), list[8:]
	}
	for i := range count {
		if err := w.mark(order.Uint64(list[8*i:])); err != nil {
			return fmt.Errorf("the list of free pages: %w", err)
		}
	}
	return nil
}

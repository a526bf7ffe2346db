package boltfile

import (
	"math"
	"os"
	"slices"
	"syscall"

	bolt "go.etcd.io/bbolt"
)

// Export passes the contents of a closed database file to emit, with zeros in place of the free pages, which may still
// contain deleted values. All other pages keep their position, so Export costs far less than a compaction.
//
// Each chunk but the last has chunkSize bytes, rounded down to whole pages, and is valid only during the call. total is
// the size of all chunks in bytes. Export returns the first error of emit, or a *DamagedError if the file is corrupt.
func Export(path string, chunkSize int, emit func(chunk []byte, total int64) error) error {
	f, err := os.Open(path)
	if err != nil {
		return err
	}
	defer func() { _ = f.Close() }()

	return View(path, 0, func(tx *bolt.Tx) error {
		data, err := mapFile(f)
		if err != nil {
			return err
		}
		defer func() { _ = syscall.Munmap(data) }()

		return Guard(path, func() error {
			used, err := usedPages(tx, data)
			if err != nil {
				return &DamagedError{Path: path, Reason: err}
			}

			return emitPages(data[:tx.Size()], used, chunkSize, emit)
		})
	})
}

// emitPages passes data to emit in chunks, with zeros in place of the pages that aren't in use.
func emitPages(data []byte, used []bool, chunkSize int, emit func([]byte, int64) error) error {
	total := int64(len(data))
	pageSize := len(data) / len(used)

	var chunk []byte
	for pages := range slices.Chunk(used, max(chunkSize/pageSize, 1)) {
		chunk = append(chunk[:0], data[:len(pages)*pageSize]...)
		data = data[len(chunk):]

		for i, isUsed := range pages {
			if !isUsed {
				clear(chunk[i*pageSize : (i+1)*pageSize])
			}
		}

		if err := emit(chunk, total); err != nil {
			return err
		}
	}

	return nil
}

// usedPages reports by page ID which pages hold the B+tree, the freelist or the file's metadata.
func usedPages(tx *bolt.Tx, data []byte) ([]bool, error) {
	w, err := newWalk(tx, data)
	if err != nil {
		return nil, err
	}
	w.interrupted = func() error { return nil }

	// The file begins with two meta pages.
	w.seen[0] = true
	w.seen[1] = true

	if _, err := w.checkTree(w.root, nil, nil); err != nil {
		return nil, err
	}

	if w.freelist != math.MaxUint64 {
		if _, err := w.visit(w.freelist, freeFlag); err != nil {
			return nil, err
		}
	}

	return w.seen, nil
}

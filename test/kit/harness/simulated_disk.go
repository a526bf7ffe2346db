package harness

import (
	"cmp"
	"io/fs"
	"path/filepath"
	"sync"

	"pier/cmd/pier/datadir"
	"pier/internal/disk"
)

const (
	defaultDiskSize = 1 << 30
	diskInodes      = 1 << 20

	// smallSpareSize replaces the size of a node's spare file, which a RAM disk would have to clear for each new node. The
	// file matters only if writes can fail.
	smallSpareSize = 4 << 10
)

// Disk simulates the size and free space that a node sees when it measures its disk. Until a test calls one of its
// methods, the node sees the real disk. The simulation lasts across restarts and Wipe. A Disk is safe for concurrent
// use.
//
// Only the measurement is simulated, so the node refuses blobs and frees space, but no write fails with ENOSPC. Use
// SmallDisk to test failing writes.
type Disk struct {
	dataDir string
	// spareSize is passed on to the node; see node.Options.
	spareSize int64

	mu sync.Mutex
	// size is the simulated size in bytes, or 0 if the node sees the real disk.
	size int64
	// While filled is set, the disk is full as soon as the node's blobs take up blobSpace bytes.
	filled    bool
	blobSpace int64
	noInodes  bool
}

// Resize sets the size of the disk in bytes. The whole disk counts as free until Fill is called. A node derives its
// default capacity from the size when it starts, so call Resize in Options.Configure to affect the placement of blobs.
func (d *Disk) Resize(size int64) {
	d.mu.Lock()
	defer d.mu.Unlock()

	d.size = size
}

// Fill simulates another program that fills the disk until only the given number of bytes is free. From then on,
// storing a blob reduces the free space, and deleting a blob increases it. If free is negative, the disk stays full
// until the node has deleted more than -free bytes.
func (d *Disk) Fill(free int64) {
	d.mu.Lock()
	defer d.mu.Unlock()

	d.size = cmp.Or(d.size, defaultDiskSize)
	d.filled = true
	d.blobSpace = d.blobBytes() + free
}

// ExhaustInodes simulates a disk that has run out of inodes. It doesn't change the number of free bytes.
func (d *Disk) ExhaustInodes() {
	d.mu.Lock()
	defer d.mu.Unlock()

	d.size = cmp.Or(d.size, defaultDiskSize)
	d.noInodes = true
}

// Free undoes Fill and ExhaustInodes.
func (d *Disk) Free() {
	d.mu.Lock()
	defer d.mu.Unlock()

	d.filled = false
	d.noInodes = false
}

func (d *Disk) stat(dir string) (disk.Stats, error) {
	d.mu.Lock()
	defer d.mu.Unlock()

	if d.size == 0 {
		return disk.Stat(dir)
	}

	stats := disk.Stats{Size: d.size, Free: d.size, Inodes: diskInodes, FreeInodes: diskInodes}
	if d.filled {
		stats.Free = 0
	}
	if d.filled && d.blobSpace > 0 {
		stats.Free = max(0, d.blobSpace-d.blobBytes())
	}
	if d.noInodes {
		stats.FreeInodes = 0
	}
	return stats, nil
}

// blobBytes adds up the sizes of the node's blobs, including unfinished ones and those that wait to be deleted.
func (d *Disk) blobBytes() int64 {
	var total int64
	add := func(_ string, entry fs.DirEntry, err error) error {
		if err != nil || entry.IsDir() {
			return nil // Errors are expected, because the node moves and deletes files during the walk.
		}

		info, err := entry.Info()
		if err == nil {
			total += info.Size()
		}
		return nil
	}

	for _, name := range []string{"blobs", "aside", "removed", "quarantine", "uploads", "followed"} {
		_ = filepath.WalkDir(filepath.Join(datadir.BlobDir(d.dataDir), name), add) // The callback never fails.
	}
	return total
}

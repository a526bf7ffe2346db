package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"sync"

	"pier/blobsync/store"
	"pier/cmd/pier/config"
	"pier/cmd/pier/datadir"
	"pier/internal/disk"
	"pier/internal/outcome"
)

// volume tracks the free space and the health of the file system that holds one of the node's directories.
type volume struct {
	space *disk.Space
	disk  *disk.Disk
}

// capacity returns the node's capacity in bytes. With --capacity auto, the result is the size of the volume minus its
// reserve. An automatic capacity is at least 1, because 0 would turn the node into a cache node.
func (v volume) capacity(setting config.Capacity) (int64, error) {
	if setting.Explicit {
		return setting.Bytes, nil
	}

	usage, err := v.space.Usage()
	return max(1, usage.Size-usage.Reserve), err
}

// disks holds a node's blob store and the volumes that contain the data and blob directories.
type disks struct {
	// data and blobs are the same volume, unless the blob directory is on a separate file system.
	data, blobs volume
	// dataSize is the total size of the data volume, in bytes.
	dataSize int64
	// capacity is the effective value of --capacity, in bytes.
	capacity int64
	// unlockBlobs releases the lock on the blob directory. It is nil if the blobs are in the data directory.
	unlockBlobs func() error
	store       *store.Store
	// saveCounts keeps a repeated close from writing to a directory that is no longer locked.
	saveCounts sync.Once

	// isNewStore is true if this start has created the blob store.
	isNewStore bool
}

// open opens the blob store and sets up the monitoring of the disks. restart is called when the data disk works again
// after a failure. The caller must call close, even if open fails.
func (d *disks) open(cfg config.Config, opts Options, outcomes *outcome.Tracker, restart func()) error {
	blobDir, err := datadir.ClaimBlobDir(cfg.DataDir, cfg.BlobDir)
	if err != nil {
		return err
	}

	// A separate blob directory needs a lock of its own, because a cloned data directory would be able to claim it too.
	if blobDir != cfg.DataDir {
		d.unlockBlobs, err = datadir.Lock(blobDir)
		if err != nil {
			return err
		}
	}

	d.data, d.blobs = newVolumes(cfg, opts, blobDir)

	usage, err := d.data.space.Usage()
	if err != nil {
		return err
	}
	d.dataSize = usage.Size
	d.data.space.MakeRoomToStart(usage)

	d.capacity, err = d.blobs.capacity(cfg.Capacity)
	if err != nil {
		return err
	}

	// The record comes first, because the next start couldn't tell that the store is new.
	_, err = os.Stat(filepath.Join(blobDir, "blobs"))
	d.isNewStore = errors.Is(err, os.ErrNotExist)
	if d.isNewStore {
		if err := datadir.MarkBehind(cfg.DataDir); err != nil {
			return err
		}
	}

	d.store, err = store.Open(store.Config{
		Dir:       blobDir,
		Space:     d.blobs.space,
		Disk:      d.blobs.disk,
		UploadTTL: cfg.UploadTTL,
		Outcomes:  outcomes,
		Logger:    opts.Logger,
	})
	if err != nil {
		return fmt.Errorf("open the blob store: %w", err)
	}

	d.addProbes(cfg.DataDir, blobDir)
	d.data.disk.Recovered = restart
	return nil
}

// newVolumes returns the volumes of the data directory and the blob directory.
func newVolumes(cfg config.Config, opts Options, blobDir string) (data, blobs volume) {
	reserve := disk.Reserve(cfg.DiskReserve)

	if disk.SameFileSystem(cfg.DataDir, blobDir) {
		// A Space keeps a spare file, which it deletes when the disk is full. That file belongs in the data directory.
		shared := volume{space: opts.newSpace(cfg.DataDir, reserve), disk: disk.New(blobDir, opts.Logger)}
		return shared, shared
	}

	// --disk-reserve applies only to the blob disk, because the reserve may be larger than the whole data disk.
	defaultReserve := disk.Reserve(config.Default().DiskReserve)
	blobs = volume{space: opts.newSpace(blobDir, reserve), disk: disk.New(blobDir, opts.Logger)}
	data = volume{space: opts.newSpace(cfg.DataDir, defaultReserve), disk: disk.New(cfg.DataDir, opts.Logger)}
	return data, blobs
}

// addProbes registers the test writes that detect when a directory is no longer writable.
func (d *disks) addProbes(dataDir, blobDir string) {
	ofStore := d.store.Probe()
	if blobDir == dataDir {
		ofStore.Mark = disk.DataMark
		d.data.disk.AddProbe(ofStore)
		return
	}

	d.blobs.disk.AddProbe(ofStore)
	d.data.disk.AddProbe(disk.Probe{
		Dir:     dataDir,
		Mark:    disk.DataMark,
		Space:   d.data.space,
		Inspect: func() error { return disk.CheckAccess(dataDir) },
		Write:   func() error { return disk.ProbeFolders(dataDir) },
	})
}

// hang returns an error that matches disk.ErrHangs if a write to one of the volumes is stuck.
func (d *disks) hang() error { return cmp.Or(d.data.disk.Hang(), d.blobs.disk.Hang()) }

// workers returns the background loops of the blob store and the volumes, which must run as long as the node does.
func (d *disks) workers() []func(context.Context) error {
	all := []func(context.Context) error{d.store.Run, d.data.space.Run, d.data.disk.Run}
	if d.blobs.disk != d.data.disk {
		all = append(all, d.blobs.disk.Run)
	}
	return all
}

func (d *disks) close() {
	if d.store != nil {
		// A failure only makes the next start slower.
		d.saveCounts.Do(func() { _ = d.store.SaveCounts() })
	}

	if d.unlockBlobs != nil {
		_ = d.unlockBlobs()
	}
}

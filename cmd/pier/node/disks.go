package node

import (
	"context"
	"fmt"

	"pier/blobsync/store"
	"pier/cmd/pier/config"
	"pier/cmd/pier/datadir"
	"pier/internal/disk"
)

// volume is the disk under one of a node's directories.
type volume struct {
	space *disk.Space
	disk  *disk.Disk
}

// capacity returns the setting in bytes. The default is never 0, which would make the node a cache.
func (v volume) capacity(setting config.Capacity) (int64, error) {
	if setting.Explicit {
		return setting.Bytes, nil
	}
	usage, err := v.space.Usage()
	return max(1, usage.Size-usage.Reserve), err
}

// disks has the volumes of a node and its store. Both volumes are the same unless the blobs have their own file system.
type disks struct {
	data, blobs volume
	dataSize    int64
	capacity    int64        // the setting, or its default
	unlockBlobs func() error // nil without a blob directory
	store       *store.Store
}

// open opens the store, and connects the probes. The caller calls close, also after an error.
func (d *disks) open(cfg config.Config, opts Options, restart func()) error {
	blobDir, err := datadir.ClaimBlobDir(cfg.DataDir, cfg.BlobDir)
	if err == nil && blobDir != cfg.DataDir {
		d.unlockBlobs, err = datadir.Lock(blobDir) // clones of a machine have the same ID
	}
	if err != nil {
		return err
	}
	d.blobs = volume{opts.newSpace(blobDir, disk.Reserve(cfg.DiskReserve)), disk.New(blobDir, opts.Logger)}
	d.data = d.blobs
	if !disk.SameFileSystem(cfg.DataDir, blobDir) { // disk-reserve may be larger than the small disk
		reserve := disk.Reserve(config.Default().DiskReserve)
		d.data = volume{opts.newSpace(cfg.DataDir, reserve), disk.New(cfg.DataDir, opts.Logger)}
	} else if blobDir != cfg.DataDir { // the spare file belongs in the data directory
		d.data.space = opts.newSpace(cfg.DataDir, disk.Reserve(cfg.DiskReserve))
		d.blobs.space = d.data.space
	}
	usage, err := d.data.space.Usage()
	if err != nil {
		return err
	}
	d.dataSize = usage.Size
	d.data.space.MakeRoomToStart(usage)
	if d.capacity, err = d.blobs.capacity(cfg.Capacity); err != nil {
		return err
	}
	d.store, err = store.Open(store.Config{
		Dir: blobDir, Space: d.blobs.space, Disk: d.blobs.disk, UploadTTL: cfg.UploadTTL, Logger: opts.Logger,
	})
	if err != nil {
		return fmt.Errorf("open the blob store: %w", err)
	}
	if blobDir == cfg.DataDir {
		d.data.disk.AddProbe(blobDir, disk.DataMark, d.data.space, d.store.Probe)
	} else {
		d.blobs.disk.AddProbe(blobDir, disk.StoreMark, d.blobs.space, d.store.Probe)
		d.data.disk.AddProbe(cfg.DataDir, disk.DataMark, d.data.space,
			func() error { return disk.ProbeFolders(cfg.DataDir) })
	}
	d.data.disk.Recovered = restart
	return nil
}

// workers returns the functions that must run while the node does.
func (d *disks) workers() []func(context.Context) error {
	all := []func(context.Context) error{d.store.Run, d.data.space.Run, d.data.disk.Run}
	if d.blobs.disk != d.data.disk {
		all = append(all, d.blobs.disk.Run)
	}
	return all
}

func (d *disks) close() {
	if d.unlockBlobs != nil {
		_ = d.unlockBlobs()
	}
}

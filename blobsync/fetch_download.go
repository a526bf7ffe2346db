package blobsync

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"pier/blobsync/store"
	"pier/internal/model"
)

// download is the transfer of one blob to this node. Its file is reference-counted, and stays open until the transfer
// has ended and the last user has left.
type download struct {
	blob    model.Blob
	claim   claim
	isCold  bool // whether the bucket has relieved the holders, so that peers may only be relaying its bytes
	partial *store.Partial
	done    chan struct{}
	err     error // the download's result, set before done is closed

	supplier atomic.Pointer[supplier] // the supplier that was asked last, or nil before the first one

	mu    sync.Mutex
	users int
	ended bool
}

// join keeps the download's file open until leave is called. It returns false if the file is already closed.
func (d *download) join() bool {
	d.mu.Lock()
	defer d.mu.Unlock()

	if d.ended && d.users == 0 {
		return false
	}

	d.users++
	return true
}

// leave releases the reference that join acquired.
func (d *download) leave() {
	d.mu.Lock()
	defer d.mu.Unlock()

	d.users--
	d.closeUnused()
}

// end publishes the result of the download to the goroutines that wait for it.
func (d *download) end(err error) {
	d.err = err
	close(d.done)

	d.mu.Lock()
	defer d.mu.Unlock()

	d.ended = true
	d.closeUnused()
}

// closeUnused closes the file once the download has ended and has no users. The caller must hold d.mu.
func (d *download) closeUnused() {
	if d.ended && d.users == 0 {
		_ = d.partial.Close()
	}
}

// isRelayed reports whether the download may show the speed of an upstream or the bucket, and not that of a peer.
func (d *download) isRelayed() bool { return isUnlinked(d.blob) || d.isCold }

// remaining returns the number of bytes that have yet to be downloaded.
func (d *download) remaining() int64 { return d.blob.Size - d.partial.Size() }

// wait waits for the download's result, and then releases the caller's reference. It calls onProgress after each
// interval in which data arrived.
func (d *download) wait(ctx context.Context, interval time.Duration, onProgress func()) error {
	defer d.leave()

	ticker := time.NewTicker(interval)
	defer ticker.Stop()

	lastSize := d.partial.Size()
	for {
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-d.done:
			return d.err
		case <-ticker.C:
		}

		if size := d.partial.Size(); size > lastSize {
			lastSize = size
			onProgress()
		}
	}
}

package request

import (
	"context"
	"sync"
	"time"

	"pier/internal/limits"
)

// deliveryCheckInterval is how often a download checks how many bytes its client has acknowledged.
const deliveryCheckInterval = 5 * time.Second

// Pools limits the concurrency and the memory of clients' requests. A request holds a permit from either Requests or
// Transfers, but never from both, so that transfers, which may take hours, can't delay short requests.
type Pools struct {
	Requests  limits.Pool // counts all requests that aren't transfers
	Transfers limits.Pool // counts blob downloads and uploads of more than 64 KiB
	Memory    limits.Pool // counts the bytes that are reserved with Info.Hold
}

// Enter subjects the request to the limits of pools, and waits for a permit from pools.Requests. The caller must call
// Leave when the request is finished. A request for which Enter is never called has no limits.
//
// Enter returns limits.ErrBusy or limits.ErrFlood if the node is overloaded, or ctx.Err() if ctx ends first.
func (info *Info) Enter(ctx context.Context, pools *Pools) error {
	info.pools = pools
	return info.move(ctx, &pools.Requests)
}

// Leave releases the permit that the request has held since Enter. It does nothing if there is no permit.
func (info *Info) Leave() { info.permit.Release() }

// move releases the request's permit, and waits for a new one from the given pool.
func (info *Info) move(ctx context.Context, to *limits.Pool) (err error) {
	info.permit.Release()
	info.permit, err = to.Acquire(ctx, info.Source, 1, info)
	return err
}

// UseAccount counts the request against the limits of the named account or team from now on, instead of those of the
// client's IP address. The request may have to wait for a new permit. If the wait fails, UseAccount returns
// limits.ErrBusy, limits.ErrFlood or ctx.Err().
func (info *Info) UseAccount(ctx context.Context, name string) error {
	// The prefix keeps account names from colliding with IP addresses.
	source := "@" + name
	if info.pools == nil || info.Source == source {
		return nil
	}

	info.Source = source
	return info.move(ctx, &info.pools.Requests)
}

// BeginTransfer moves a request that is about to send or receive a blob into the Transfers pool, unless the blob is
// small. size is in bytes, and negative if it is unknown. The caller must call done after the blob's last byte.
//
// If the request gets no permit, done is nil, and the error is limits.ErrBusy, limits.ErrFlood or ctx.Err().
func (info *Info) BeginTransfer(ctx context.Context, size int64) (done func(), err error) {
	isSmall := size >= 0 && size <= pieceSize
	if info.pools == nil || isSmall {
		return func() {}, nil
	}

	if err := info.move(ctx, &info.pools.Transfers); err != nil {
		// Transfers occupy most of the node's connections, so free this one for other requests.
		info.Header().Set("Connection", "close")
		return nil, err
	}

	isUpload := info.body != nil
	if isUpload || info.Delivered == nil {
		return func() {}, nil
	}

	stopWatching := info.watchDelivery()
	return func() {
		if info.Answered() {
			info.Flush()
		}
		stopWatching()
	}, nil
}

// watchDelivery counts the client's TCP acknowledgments as progress, until stop is called. Completed writes alone would
// make a slow client look stalled: the kernel buffers a megabyte, and blocks the next write until the client has
// received half of that.
func (info *Info) watchDelivery() (stop func()) {
	var (
		mu      sync.Mutex
		timer   *time.Timer // is nil once stop has been called
		counted int64       // the delivered bytes that have already been counted as progress
	)

	check := func() {
		mu.Lock()
		defer mu.Unlock()

		if timer == nil {
			return
		}

		delivered := info.Delivered()
		if delivered-counted >= pieceSize {
			counted = delivered
			info.restart(info.idle)
		}

		timer.Reset(deliveryCheckInterval)
	}

	mu.Lock()
	timer = time.AfterFunc(deliveryCheckInterval, check)
	mu.Unlock()

	return func() {
		mu.Lock()
		defer mu.Unlock()

		timer.Stop()
		timer = nil
	}
}

// Hold reserves size bytes for a request or response body that is kept in memory. The caller must release the permit.
// Bodies of up to 64 KiB need no reservation and get a nil permit, which is safe to release. Hold returns
// limits.ErrBusy or limits.ErrFlood if the node has no memory to spare.
func (info *Info) Hold(size int) (*limits.Permit, error) {
	if info.pools == nil || size <= pieceSize {
		return nil, nil
	}

	// The pool has its own timeout, so the wait ends even though the context doesn't.
	return info.pools.Memory.Acquire(context.Background(), info.Source, int64(size), info)
}

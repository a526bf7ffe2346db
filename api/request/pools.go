package request

import (
	"context"
	"sync"
	"time"

	"pier/internal/limits"
)

// deliveryCheckInterval is how often a transfer asks how much its client has received.
const deliveryCheckInterval = 5 * time.Second

// Pools limits the requests of clients. A request has a place in Requests or in Transfers, never in both. So transfers,
// which may take hours, don't delay other requests.
type Pools struct {
	Requests  limits.Pool
	Transfers limits.Pool // downloads and uploads of more than pieceSize bytes
	Memory    limits.Pool // bytes, see Info.Hold
}

// Enter waits for a place among the requests. Leave must follow. The errors of Enter, UseAccount and BeginTransfer are
// those of limits.Pool.Acquire. Without Enter, a request has no limits.
func (x *Info) Enter(ctx context.Context, pools *Pools) error {
	x.pools = pools
	return x.move(ctx, &pools.Requests)
}

// Leave gives up the request's place.
func (x *Info) Leave() { x.permit.Release() }

func (x *Info) move(ctx context.Context, to *limits.Pool) (err error) {
	x.permit.Release()
	x.permit, err = to.Acquire(ctx, x.Source, 1, x)
	return err
}

// UseAccount counts the request against the share of a user or robot from now on, not against that of its address.
func (x *Info) UseAccount(ctx context.Context, name string) error {
	source := "@" + name // no address begins with @
	if x.pools == nil || x.Source == source {
		return nil
	}
	x.Source = source
	return x.move(ctx, &x.pools.Requests)
}

// BeginTransfer moves a request that sends or receives a blob to the pool of transfers, unless the blob is small. A
// negative size means that it isn't known. The caller calls done after the blob's last byte, unless there is an error.
func (x *Info) BeginTransfer(ctx context.Context, size int64) (done func(), err error) {
	if x.pools == nil || size >= 0 && size <= pieceSize {
		return func() {}, nil
	}
	if err := x.move(ctx, &x.pools.Transfers); err != nil {
		x.Header().Set("Connection", "close") // few connections are left for other requests
		return nil, err
	}
	if x.body != nil || x.Delivered == nil {
		return func() {}, nil
	}
	stop := x.watchDelivery()
	return func() {
		if x.Answered() {
			x.Flush()
		}
		stop()
	}, nil
}

// watchDelivery counts what the client acknowledges as progress, until stop is called. Writes alone would understate
// it: the kernel buffers a megabyte, and blocks a write until a slow client has received half of that.
func (x *Info) watchDelivery() (stop func()) {
	var mu sync.Mutex
	var timer *time.Timer
	var counted int64
	mu.Lock()
	defer mu.Unlock()
	timer = time.AfterFunc(deliveryCheckInterval, func() {
		mu.Lock()
		defer mu.Unlock()
		if timer == nil {
			return
		}
		if n := x.Delivered(); n-counted >= pieceSize {
			counted = n
			x.restart(x.idle)
		}
		timer.Reset(deliveryCheckInterval)
	})
	return func() {
		mu.Lock()
		defer mu.Unlock()
		timer.Stop()
		timer = nil
	}
}

// Hold reserves the memory of a whole request or answer until the lease is released. If size is small, it reserves
// nothing and returns a nil lease. It returns limits.ErrBusy or limits.ErrFlood if the node has no memory to spare.
func (x *Info) Hold(size int) (*limits.Permit, error) {
	if x.pools == nil || size <= pieceSize {
		return nil, nil
	}
	return x.pools.Memory.Acquire(context.Background(), x.Source, int64(size), x) // the pool bounds the wait
}

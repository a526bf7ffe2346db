package api

import (
	"cmp"
	"math"
	"net/http"
	"time"

	"pier/api/request"
	"pier/internal/limits"
)

const (
	maxRequests = 1024
	// stuckTransfers is how long no transfer must have got a place before those that wait lose their connections.
	stuckTransfers = time.Minute

	// Admin API requests, lists and web pages are kept in memory while clients send or read them. Together they take at
	// most clientMemory bytes. At most memoryQueue of them may wait for memory, since a waiting answer already uses some.
	clientMemory = 64 << 20
	memoryQueue  = 8
	memoryWait   = 10 * time.Second
)

// newPools divides the connections. One account may serve a whole fleet, so it can have all transfers but an eighth.
// Further transfers wait without a limit, since those that have a place either move or are ended.
func newPools(r limits.Resources, maxInFlight int) *request.Pools {
	n := r.Connections()
	transfers := n * 3 / 4
	return &request.Pools{
		Requests: limits.Pool{
			Size: cmp.Or(int64(maxInFlight), min(n/2, maxRequests)), Patience: request.Patience,
			Queue: int(n / 2), Wait: limits.QueueWait,
		},
		Transfers: limits.Pool{
			Size: transfers, Share: transfers - transfers/8, Patience: request.TransferPatience,
			Queue: math.MaxInt, Wait: math.MaxInt64,
		},
		Memory: limits.Pool{
			Size: r.Part(16, clientMemory), Patience: request.Patience, Queue: memoryQueue, Wait: memoryWait,
		},
	}
}

// shedTransfer frees a connection for a new client, if many transfers wait in a queue that doesn't move.
func (a *API) shedTransfer() { a.pools.Transfers.Shed(int(a.conns.open.Size/8), stuckTransfers) }

// limitConcurrency bounds how many requests are served at once. Requests through the control socket don't count.
func (a *API) limitConcurrency(next http.Handler) http.Handler {
	return request.Handle(func(w http.ResponseWriter, r *http.Request) error {
		x := request.Of(w)
		if !x.Operator() {
			if err := x.Enter(r.Context(), a.pools); err != nil {
				return err
			}
			defer x.Leave()
			if c, ok := r.Context().Value(connectionKey{}).(*connection); ok {
				x.Delivered = c.delivered
			}
		}
		x.SetIdle(request.BodyIdle)
		next.ServeHTTP(w, r)
		return nil
	})
}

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
	// maxRequests caps the default for the number of concurrent requests; see Config.MaxInFlight.
	maxRequests = 1024
	// stuckTransfers is how long the queue of transfers must have stood still before waiting transfers are dropped to free
	// their connections.
	stuckTransfers = time.Minute

	// Admin API requests, listings and web pages stay in memory while clients send or read them. clientMemory is how many
	// bytes they may use together.
	clientMemory = 64 << 20
	// memoryQueue is how many requests may wait for that memory, and memoryWait is how long they may wait. The queue is
	// short because a waiting response already occupies memory.
	memoryQueue = 8
	memoryWait  = 10 * time.Second
)

// newPools sizes the request pools according to how many connections and how much memory the process can afford.
func newPools(resources limits.Resources, maxInFlight int) *request.Pools {
	conns := resources.Connections()
	transfers := conns * 3 / 4

	return &request.Pools{
		Requests: limits.Pool{
			Size:     cmp.Or(int64(maxInFlight), min(conns/2, maxRequests)),
			Patience: request.Patience,
			Queue:    int(conns / 2),
			Wait:     limits.QueueWait,
		},

		// A whole fleet of machines may pull with one account, so a single caller can have seven eighths of the transfers.
		// The queue needs no limits, because each running transfer either makes progress or is evicted.
		Transfers: limits.Pool{
			Size:     transfers,
			Share:    transfers - transfers/8,
			Patience: request.TransferPatience,
			Queue:    math.MaxInt,
			Wait:     math.MaxInt64,
		},

		Memory: limits.Pool{
			Size:     resources.Part(16, clientMemory),
			Patience: request.Patience,
			Queue:    memoryQueue,
			Wait:     memoryWait,
		},
	}
}

// shedTransfer frees a connection for a new client by dropping one waiting transfer. It does so only if the queue of
// transfers is stuck and occupies more than an eighth of all connections.
func (a *API) shedTransfer() {
	keep := int(a.conns.open.Size / 8)
	a.pools.Transfers.Shed(keep, stuckTransfers)
}

// limitConcurrency is middleware that limits how many requests are served at once. Requests through the control socket
// are exempt.
func (a *API) limitConcurrency(next http.Handler) http.Handler {
	return request.Handle(func(w http.ResponseWriter, r *http.Request) error {
		info := request.Of(w)
		if !info.Operator() {
			if err := awaitAdmission(r); err != nil {
				return err
			}

			if err := info.Enter(r.Context(), a.pools); err != nil {
				return err
			}
			defer info.Leave()

			if conn, ok := r.Context().Value(connectionKey{}).(*connection); ok {
				info.Delivered = conn.delivered
				if conn.bounded != nil {
					info.CopyOverTLS = conn.out.Copy
				}
			}
		}

		info.SetIdle(request.BodyIdle)
		next.ServeHTTP(w, r)
		return nil
	})
}

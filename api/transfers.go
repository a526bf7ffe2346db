package api

import (
	"context"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"pier/api/access/httpguard"
	"pier/api/apierr"
	"pier/api/client"
	"pier/api/request"
	"pier/internal/limits"
	"pier/internal/wait"
)

// maxPause is how long a stopping node waits for the next request of an upload, or for a client to accept more of a
// finished response.
const maxPause = 5 * time.Second

// Transfer is work for a client that a stop would interrupt: a request in progress, or all requests of one upload.
type Transfer struct {
	// Began is the time of the first request.
	Began time.Time
	// Client is the address of the client, or of the node that relays its request.
	Client string
	// Server is the address of this node to which that client has connected.
	Server net.Addr
	// Method and Path describe the latest request, as the client has sent them.
	Method, Path string
}

// IsForImages reports whether the transfer is part of a push or a pull, as opposed to an admin call or a probe.
func (t Transfer) IsForImages() bool { return isRegistryPath(t.Path) || t.Path == httpguard.TokenPath }

// String describes the transfer in one safe line.
func (t Transfer) String() string {
	return apierr.OneLine(t.Method + " " + t.Path + " from " + t.Client)
}

// transfers keeps track of a node's transfers. The zero value is ready to use, and it is safe for concurrent use.
type transfers struct {
	mu      sync.Mutex
	running map[*Transfer]struct{}
	// paused holds the uploads that are between two requests, by the path of the next request.
	paused map[string]*Transfer
}

// RunningTransfers returns the transfers that haven't ended, starting with the oldest. They include those that other
// nodes relay to this one, but no event streams.
func (a *API) RunningTransfers() []Transfer { return a.transfers.list() }

// watchTransfers is middleware that records each request as a transfer.
func (a *API) watchTransfers(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if !isWorthWaitingFor(r) {
			next.ServeHTTP(w, r)
			return
		}

		t := a.transfers.begin(r, request.Of(w).Address)
		defer func() { a.transfers.end(t, nextUploadPath(w.Header())) }()

		next.ServeHTTP(w, r)

		if conn, ok := r.Context().Value(connectionKey{}).(*connection); ok && a.stopping.Load() {
			conn.awaitSent(r.Context())
		}
	})
}

// awaitSent waits while the kernel is still sending a response, which it couldn't finish once the machine is off or the
// virtual IP address has moved. For a slow client, that takes many seconds.
func (c *connection) awaitSent(ctx context.Context) {
	var unsent int64
	var lastProgress time.Time

	_ = wait.Retry(ctx, 100*time.Millisecond, func() bool {
		if current := limits.Unsent(c.Conn); current != unsent {
			unsent = current
			lastProgress = time.Now()
		}
		return unsent == 0 || time.Since(lastProgress) > maxPause
	})
}

// isWorthWaitingFor leaves out the requests that end only when the node stops.
func isWorthWaitingFor(r *http.Request) bool {
	call, isAdminCall := strings.CutPrefix(r.URL.Path, client.Prefix)
	return !isAdminCall || (call != client.PathEventStream && call != client.LeaveCluster.Path)
}

// nextUploadPath returns the path at which a response tells the client to continue its upload, or "".
func nextUploadPath(response http.Header) string {
	if _, isUpload := response["Docker-Upload-Uuid"]; !isUpload {
		return ""
	}
	return response.Get("Location")
}

// begin records a request. If the request continues an upload, it takes the place of that transfer.
func (ts *transfers) begin(r *http.Request, address string) *Transfer {
	t := &Transfer{Began: time.Now(), Client: address, Method: r.Method, Path: r.URL.Path}
	t.Server, _ = r.Context().Value(http.LocalAddrContextKey).(net.Addr)

	ts.mu.Lock()
	defer ts.mu.Unlock()

	if ts.running == nil {
		ts.running = make(map[*Transfer]struct{})
		ts.paused = make(map[string]*Transfer)
	}

	if upload := ts.paused[t.Path]; upload != nil {
		t.Began = upload.Began
		delete(ts.paused, t.Path)
	}

	ts.running[t] = struct{}{}
	return t
}

// end records the end of a request. If nextPath isn't empty, the transfer lasts for another maxPause.
func (ts *transfers) end(t *Transfer, nextPath string) {
	ts.mu.Lock()
	defer ts.mu.Unlock()

	delete(ts.running, t)
	if nextPath == "" {
		return
	}

	ts.paused[nextPath] = t
	time.AfterFunc(maxPause, func() {
		ts.mu.Lock()
		defer ts.mu.Unlock()

		if ts.paused[nextPath] == t {
			delete(ts.paused, nextPath)
		}
	})
}

func (ts *transfers) list() []Transfer {
	ts.mu.Lock()
	defer ts.mu.Unlock()

	var all []Transfer
	for t := range ts.running {
		all = append(all, *t)
	}
	for _, t := range ts.paused {
		all = append(all, *t)
	}

	slices.SortFunc(all, func(a, b Transfer) int { return a.Began.Compare(b.Began) })
	return all
}

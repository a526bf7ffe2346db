package api

import (
	"context"
	"net"
	"net/http"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"pier/api/apierr"
	"pier/api/request"
	"pier/internal/cache"
	"pier/internal/limits"
	"pier/internal/wait"
)

const (
	// maxPause is how long a stopping node waits for the next request of an upload, or for a client to accept more of a
	// finished response.
	maxPause = 5 * time.Second

	// maxReceivers is how many connections a node remembers whose clients may still be receiving a finished response.
	maxReceivers = 1 << 14
	// smallResponse is the size in bytes of a response that even the slowest client takes at once.
	smallResponse = 4 << 10
)

// Transfer is the part of a push, a pull or a backup that a stop would interrupt: an authorized request in progress, or
// all requests of one upload.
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

// IsForImages reports whether the transfer is part of a push or a pull, as opposed to a backup.
func (t Transfer) IsForImages() bool { return isRegistryPath(t.Path) }

// String describes the transfer in one safe line.
func (t Transfer) String() string {
	return apierr.OneLine(t.Method + " " + t.Path + " from " + t.Client)
}

// transfers keeps track of a node's transfers. It is safe for concurrent use.
type transfers struct {
	mu      sync.Mutex
	running map[*Transfer]struct{}
	// paused holds the uploads that are between two requests, by the path of the next request.
	paused map[string]*Transfer

	// undecided counts the running requests to the registry API that haven't become transfers.
	undecided atomic.Int64
	// receivers holds the remote addresses of the connections whose last request was a transfer, if the kernel may still
	// be sending its response. An address includes the port, because all clients of a proxy share the rest.
	receivers cache.LRU[string, struct{}]
}

func newTransfers() *transfers {
	return &transfers{
		running:   make(map[*Transfer]struct{}),
		paused:    make(map[string]*Transfer),
		receivers: cache.New[string, struct{}](maxReceivers),
	}
}

// RunningTransfers returns the transfers that haven't ended, starting with the oldest. They include those that other
// nodes relay to this one.
func (a *API) RunningTransfers() []Transfer { return a.transfers.list() }

// HasUndecidedRequests reports whether a running request may still become a transfer, once it has been authorized.
// Anyone can send such requests, so a stopping node must not wait long for them.
func (a *API) HasUndecidedRequests() bool { return a.transfers.undecided.Load() > 0 }

// Receivers returns the remote addresses of the connections on which the end of a finished transfer may still be on its
// way. Those connections may be closed already.
func (a *API) Receivers() map[netip.AddrPort]bool {
	receivers := make(map[netip.AddrPort]bool)
	for _, text := range a.transfers.receivers.Keys() {
		if address, err := netip.ParseAddrPort(text); err == nil {
			receivers[netip.AddrPortFrom(address.Addr().WithZone(""), address.Port())] = true
		}
	}
	return receivers
}

// watchTransfers is middleware that records a request as a transfer, once its handler calls Info.BeginPushOrPull.
func (a *API) watchTransfers(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		began := time.Now()
		info := request.Of(w)

		// A client that sends another request has received the previous response.
		a.transfers.receivers.Remove(r.RemoteAddr)

		var undecided int64
		if isRegistryPath(r.URL.Path) {
			undecided = 1
		}
		a.transfers.undecided.Add(undecided)

		var t *Transfer
		info.OnPushOrPull = func() {
			t = a.transfers.begin(r, info.Address, began)
			a.transfers.undecided.Add(-undecided)
		}

		defer func() {
			if t == nil {
				a.transfers.undecided.Add(-undecided)
				return
			}
			a.transfers.end(t, nextUploadPath(w.Header()))
		}()

		next.ServeHTTP(w, r)

		if t != nil {
			a.followResponse(info, r)
		}
	})
}

// followResponse keeps a stop from cutting off the end of a transfer's response, which the kernel has yet to send.
func (a *API) followResponse(info *request.Info, r *http.Request) {
	conn, ok := r.Context().Value(connectionKey{}).(*connection)
	if !ok {
		return
	}

	if a.stopping.Load() {
		a.transfers.receivers.Add(r.RemoteAddr, struct{}{})
		conn.awaitSent(r.Context())
		return
	}

	if info.Sent() > smallResponse && limits.Unsent(conn.Conn) > 0 {
		a.transfers.receivers.Add(r.RemoteAddr, struct{}{})
	}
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

// nextUploadPath returns the path at which a response tells the client to continue its upload, or "".
func nextUploadPath(response http.Header) string {
	if _, isUpload := response["Docker-Upload-Uuid"]; !isUpload {
		return ""
	}
	return response.Get("Location")
}

// begin records a request. If the request continues an upload, it takes the place of that transfer.
func (ts *transfers) begin(r *http.Request, address string, began time.Time) *Transfer {
	t := &Transfer{Began: began, Client: address, Method: r.Method, Path: r.URL.Path}
	t.Server, _ = r.Context().Value(http.LocalAddrContextKey).(net.Addr)

	ts.mu.Lock()
	defer ts.mu.Unlock()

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

package registry

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/http/httptrace"
	"net/url"
	"slices"
	"sync/atomic"
	"time"
	"uuid"

	"pier/api/access/httpguard"
	"pier/api/request"
	"pier/blobsync"
	"pier/fsm"
	"pier/images"
	"pier/images/propose"
	"pier/internal/model"
	"pier/internal/outcome"
	"pier/internal/peerstats"
	"pier/internal/wait"
)

// An upload is stored on one node, its owner, but a load balancer may send the upload's requests to any node. The code
// in this file relays those requests to the owner.

const (
	// relayConnectTimeout bounds one attempt to connect to the owner of an upload.
	relayConnectTimeout = 5 * time.Second
	// relayResponseTimeout is how long the owner may take to respond once it has the whole body. It is long because
	// committing an upload fsyncs the file, and may have to read it again.
	relayResponseTimeout = 5 * time.Minute
	// relayRetryPause is the pause between two attempts to reach the owner.
	relayRetryPause = 100 * time.Millisecond
	// relayAccessTimeout is how long a relayed request is retried while permissions keep changing.
	relayAccessTimeout = 10 * time.Second
	// relayOwnerTimeout is how long the owner may be unreachable before its upload counts as lost.
	relayOwnerTimeout = 10 * time.Second

	// If the owner responds while the client is still sending, the connection stays open for a moment, so that the client
	// can read the response. lingerTime bounds the wait for a pending read of the request body, and lingerBytes is how
	// much more of the body is read and discarded.
	lingerTime  = time.Second
	lingerBytes = 4 << 20
)

// hopHeaders are the hop-by-hop headers, which apply to a single connection and must not be relayed.
var hopHeaders = []string{
	"Connection", "Keep-Alive", "Proxy-Connection", "Te", "Trailer", "Transfer-Encoding", "Upgrade", "Expect",
}

func removeHopHeaders(header http.Header) {
	for _, name := range hopHeaders {
		header.Del(name)
	}
}

// errOwnerSilent means that one attempt to relay a request got no complete response from the upload's owner.
var errOwnerSilent = errors.New("the node that has the upload does not respond")

// isElsewhere reports whether the route refers to an upload that another node owns.
func (h *Registry) isElsewhere(rt route) bool {
	return rt.kind == kindUpload && rt.owner != h.node.ID
}

// relay sends a request to the owner of its upload, and copies the response to the client.
//
// Uploads survive a restart, so relay waits a short time for an unreachable owner to return, provided that none of the
// body has been consumed. It returns images.ErrUploadLost if the owner doesn't return in time, or has been removed.
func (h *base) relay(
	w http.ResponseWriter, r *http.Request, rt route, s *httpguard.Session,
) (bodyConsumed bool, err error) {
	ctx := r.Context()
	if !h.isMember(ctx, s, rt.owner) {
		if _, err := uuid.Parse(rt.upload); err != nil {
			return false, blobsync.ErrUploadUnknown // No node has issued this ID.
		}
		return false, images.ErrUploadLost
	}

	start := time.Now()
	isRepeatingCommit := false
	for {
		consumedNow, err := h.relayOnce(w, r, rt, s)
		bodyConsumed = bodyConsumed || consumedNow

		commitRefused := errors.Is(err, fsm.ErrAccessChanged) && r.Method == http.MethodPut
		if commitRefused && !isRepeatingCommit {
			// The body may have taken hours, which must not count against the time for the repetitions.
			start = time.Now()
			isRepeatingCommit = true
		}

		if commitRefused && time.Since(start) < relayAccessTimeout {
			// Check the caller against the new permissions, and repeat only the commit. The owner already has the body.
			if err := s.Wait(ctx, propose.Latest); err != nil {
				return bodyConsumed, err
			}
			r = withoutBody(r)
			continue
		}

		// Of the remaining failures, only an unreachable owner is worth another attempt.
		if !errors.Is(err, errOwnerSilent) {
			return bodyConsumed, err
		}
		if ctx.Err() != nil {
			return bodyConsumed, ctx.Err()
		}

		// A client that has already waited for the owner must not have to wait again when it repeats its request.
		silentFor := max(time.Since(start), h.images.Blobs.SilenceOf(rt.owner))
		if consumedNow || silentFor > relayOwnerTimeout {
			h.node.Logger.Warn("can't reach the node that has an upload",
				"peer", rt.owner, "request", s.Request.ID, "err", err)

			// The client gets status 404, so that it starts again, but it has made no mistake.
			h.node.Outcomes.Request(outcome.LayerPushes, outcome.Subject{}, err)
			return bodyConsumed, images.ErrUploadLost
		}

		if err := wait.Sleep(ctx, relayRetryPause); err != nil {
			return bodyConsumed, err
		}
	}
}

// withoutBody returns a copy of a request without its body and without the headers that describe the body.
func withoutBody(r *http.Request) *http.Request {
	r = r.Clone(r.Context())
	r.Body = http.NoBody
	r.ContentLength = 0
	for _, name := range []string{"Content-Length", "Content-Range", "Content-Type"} {
		r.Header.Del(name)
	}

	return r
}

// isMember reports whether a node belongs to the cluster.
func (h *base) isMember(ctx context.Context, s *httpguard.Session, id model.NodeID) bool {
	inLocalState := func() bool {
		nodes, err := h.state.Nodes()
		if err != nil {
			h.node.Logger.Warn("can't read the list of cluster members", "err", err)
		}
		return slices.ContainsFunc(nodes, func(n model.Node) bool { return n.ID == id })
	}

	if inLocalState() {
		return true
	}

	// The node may have joined so recently that the local state doesn't show it yet.
	if err := s.Wait(ctx, propose.Latest); err != nil {
		return false
	}

	return inLocalState()
}

// relayOnce makes one attempt to relay a request. If bodyConsumed is true, part of the body may have been read, so the
// request can't be sent again as it is.
func (h *base) relayOnce(
	w http.ResponseWriter, r *http.Request, rt route, s *httpguard.Session,
) (bodyConsumed bool, err error) {
	// The owner should finish the request even if the client disconnects after sending its whole body.
	ctx, cancel := context.WithCancel(context.WithoutCancel(r.Context()))
	defer cancel()

	connectTimeout := relayConnectTimeout
	if h.node.Health(rt.owner) >= peerstats.Silent {
		connectTimeout = time.Second
	}

	// The watchdog cancels the attempt when it stops making progress.
	watchdog := time.AfterFunc(connectTimeout, cancel)
	defer watchdog.Stop()

	onProgress := func(bodyEnded bool) {
		if bodyEnded {
			watchdog.Reset(relayResponseTimeout)
			return
		}

		// Allow twice the client's idle timeout, so that a stalled client isn't mistaken for a stalled owner.
		watchdog.Reset(2 * request.BodyIdle)
	}

	body := &relayBody{
		src:        r.Body,
		expected:   r.ContentLength != 0,
		onProgress: onProgress,
		reading:    make(chan struct{}, 1),
	}
	ctx = httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{
		GotConn: func(httptrace.GotConnInfo) { onProgress(!body.expected) },
	})

	resp, err := h.node.Relay.RoundTrip(h.relayRequest(ctx, r, rt, s, body))
	if err != nil {
		return abortRelay(w, body, err)
	}

	// Closing the response waits for any pending read of the request body, so it must happen after body.stop.
	defer func() { _ = resp.Body.Close() }()

	// The response is short. Read all of it before passing it on, because the owner may die in the middle.
	watchdog.Reset(relayResponseTimeout)
	content, err := io.ReadAll(resp.Body)
	if err != nil {
		return abortRelay(w, body, err)
	}

	if resp.Header.Get(httpguard.HeaderVersion) != "" {
		body.stop(w)
		return true, fsm.ErrAccessChanged
	}

	h.addUploadURL(resp.Header, r)
	return true, h.copyResponse(w, resp, content, body)
}

// abortRelay ends a failed attempt of relayOnce, and works out which side is to blame. It returns the read error if
// the client's body broke off, and errOwnerSilent otherwise.
func abortRelay(w http.ResponseWriter, body *relayBody, cause error) (bodyConsumed bool, err error) {
	body.stop(w)
	if err := body.readError(); err != nil {
		return true, err
	}

	return body.started.Load(), fmt.Errorf("%w: %w", errOwnerSilent, cause)
}

// relayRequest builds the request that is sent to rt.owner on the client's behalf.
func (h *base) relayRequest(
	ctx context.Context, r *http.Request, rt route, s *httpguard.Session, body *relayBody,
) *http.Request {
	out := r.Clone(ctx)
	out.URL = &url.URL{Scheme: "http", Host: string(rt.owner), Path: "/relay" + rt.path(), RawQuery: r.URL.RawQuery}
	out.Host = ""
	out.RequestURI = ""

	// All relayed requests share one connection, which must stay open even if the client closes its own.
	out.Close = false

	out.Header.Set(request.HeaderID, s.Request.ID)
	removeHopHeaders(out.Header)
	s.Relay(out.Header)
	if s.Scanning {
		out.Header.Set(model.HeaderScan, "true")
	}

	// The other node doesn't learn the scopes of the client's token.
	if rt.kind == kindManifest && !isWrite(r) {
		out.Header.Set(model.HeaderPushing, string(intentOf(r, rt, s.TokenPurpose(rt.repo))))
	}

	if r.ContentLength == 0 {
		out.Body = http.NoBody
		return out
	}

	// With this header, the body isn't sent until the owner starts to read it. Otherwise an unread body would fill the
	// buffer that all relayed requests share.
	out.Header.Set("Expect", "100-continue")
	out.Body = body
	return out
}

// copyResponse sends the owner's response to the client. A client that is still sending its body gets a short time to
// read the response, and then its connection is closed.
func (h *base) copyResponse(w http.ResponseWriter, resp *http.Response, content []byte, body *relayBody) error {
	stillSending := body.expected && !body.ended.Load()
	control := http.NewResponseController(w)

	request.Of(w).RecordRelayed(resp, content)
	maps.Copy(w.Header(), resp.Header)
	removeHopHeaders(w.Header())

	if stillSending {
		// Without full duplex, the HTTP/1 server would read the rest of the request body before it responds.
		_ = control.EnableFullDuplex()
		w.Header().Set("Connection", "close")
	}

	w.WriteHeader(resp.StatusCode)
	_, err := w.Write(content)

	if stillSending {
		_ = control.Flush()
		body.stop(w)
		_, _ = io.CopyN(io.Discard, body.src, lingerBytes)
	}

	if err != nil {
		return fmt.Errorf("relay the response from the node that has the upload: %w", err)
	}
	return nil
}

// relayBody wraps a client's request body while it is being relayed. An HTTP transport may go on reading a body after
// RoundTrip has returned, but nothing may use a request after its handler has returned. The handler therefore calls
// stop, which blocks further reads by the transport.
type relayBody struct {
	src        io.Reader
	expected   bool             // the request has a body
	onProgress func(ended bool) // is called after each read
	started    atomic.Bool      // the transport has begun to read src
	ended      atomic.Bool      // src has returned io.EOF
	stopped    atomic.Bool      // the transport may no longer read src

	// reading is a lock that is held during each read, and that guards err. It is a channel because waiting for a mutex
	// would stop the fake clock of testing/synctest.
	reading chan struct{}
	err     error // why the client's body couldn't be read
}

// Read reads from the client's body. It returns io.ErrClosedPipe after stop or Close.
func (b *relayBody) Read(p []byte) (int, error) {
	b.reading <- struct{}{}
	defer func() { <-b.reading }()

	if b.stopped.Load() {
		return 0, io.ErrClosedPipe
	}

	b.started.Store(true)
	n, err := b.src.Read(p)
	switch {
	case errors.Is(err, io.EOF):
		b.ended.Store(true)
	case err != nil && !b.stopped.Load():
		b.err = err
	}

	b.onProgress(b.ended.Load())
	return n, err
}

// Close prevents further reads. It leaves the client's body open, because the HTTP server owns it and another attempt
// may still need it.
func (b *relayBody) Close() error {
	b.stopped.Store(true)
	return nil
}

// stop prevents further reads, and waits up to lingerTime for a read that is in progress.
func (b *relayBody) stop(w http.ResponseWriter) {
	b.stopped.Store(true)

	select {
	case b.reading <- struct{}{}:
	default:
		_ = http.NewResponseController(w).SetReadDeadline(time.Now().Add(lingerTime))
		b.reading <- struct{}{}
	}
	<-b.reading
}

// readError returns the error from reading the client's body, if there was one. Call stop first.
func (b *relayBody) readError() error {
	b.reading <- struct{}{}
	defer func() { <-b.reading }()

	return b.err
}

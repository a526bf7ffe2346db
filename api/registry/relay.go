package registry

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptrace"
	"net/url"
	"slices"
	"sync/atomic"
	"time"

	"pier/api/access"
	"pier/api/apierr"
	"pier/api/request"
	"pier/blobsync"
	"pier/fsm"
	"pier/images"
	"pier/internal/model"
	"pier/internal/wait"
)

const (
	relayConnectTimeout  = 5 * time.Second // for a connection to the owner, the node that has the upload
	relayResponseTimeout = 5 * time.Minute // for the answer to a whole body: a commit syncs, and may read the blob again
	relayRetryPause      = 100 * time.Millisecond
	relayAccessTimeout   = 10 * time.Second // for retries while permissions keep changing
	relayOwnerTimeout    = 10 * time.Second // until the upload of an unreachable node counts as lost
	lingerTime           = time.Second      // for a client to read an answer while it still sends its body
	lingerBytes          = 4 << 20
	maxBufferedBlob      = 64 << 10 // of a body that is kept until the owner answers
)

// hopHeaders belong to one connection and are not relayed.
var hopHeaders = []string{
	"Connection", "Keep-Alive", "Proxy-Connection", "Te", "Trailer", "Transfer-Encoding", "Upgrade", "Expect",
}

var errOwnerSilent = errors.New("the upload's node does not answer")

// errOwnerLost is the answer if the upload's node can't be reached. go-containerregistry starts the blob again after
// BLOB_UPLOAD_INVALID, but not after BLOB_UPLOAD_UNKNOWN.
var errOwnerLost = fmt.Errorf("%w: %w", blobsync.ErrUploadUnknown, apierr.New(404, apierr.UploadInvalid,
	"the node that has this upload can't be reached; start the blob again with a POST"))

// isElsewhere reports whether a request is about an upload that another node has.
func (g *Registry) isElsewhere(rt route) bool { return rt.kind == kindUpload && rt.owner != g.node.ID }

// relayUpload relays a request for an upload. If the node that has the upload dies, and the request has the whole blob,
// this node stores the blob: an image's config often arrives in one request, and many clients would not send it again.
func (g *Registry) relayUpload(w http.ResponseWriter, r *http.Request, rt route, s *access.Session) error {
	if r.Method != http.MethodPut || r.ContentLength <= 0 || r.ContentLength > maxBufferedBlob {
		return g.relay(w, r, rt, s)
	}
	body, err := io.ReadAll(r.Body)
	if err != nil {
		return fmt.Errorf("receive a small blob: %w", err)
	}
	r.Body = io.NopCloser(bytes.NewReader(body))
	unknown := g.relay(w, r, rt, s)
	if !errors.Is(unknown, blobsync.ErrUploadUnknown) {
		return unknown
	}
	r = r.Clone(r.Context())
	r.Body = io.NopCloser(bytes.NewReader(body))
	r.URL.RawQuery = url.Values{"digest": {r.URL.Query().Get("digest")}}.Encode()
	err = g.table[kindUploads][http.MethodPost].serve(w, r, route{kind: kindUploads, repo: rt.repo}, s)
	if errors.Is(err, blobsync.ErrDigestMismatch) { // the other node had the blob's beginning
		return unknown
	}
	return err
}

// relay sends a request to the node that has the upload, and its answer back. Uploads survive a restart, so an
// unreachable node gets a short time to return if nothing of the body was sent. After that the upload counts as
// unknown, and clients start the blob again.
func (g *base) relay(w http.ResponseWriter, r *http.Request, rt route, s *access.Session) error {
	if !g.isMember(r.Context(), s, rt.owner) {
		return blobsync.ErrUploadUnknown
	}
	began := time.Now()
	deadline := began.Add(relayOwnerTimeout)
	for {
		sent, err := g.relayOnce(w, r, rt, s)
		if err == nil {
			return nil
		}
		if errors.Is(err, fsm.ErrAccessChanged) && r.Method == http.MethodPut && time.Since(began) < relayAccessTimeout {
			if err := s.Wait(r.Context(), images.Latest); err != nil {
				return err
			}
			r = withoutBody(r) // the upload already has the body
			continue
		}
		if !errors.Is(err, errOwnerSilent) {
			return err // the owner isn't the cause, so another try won't help
		}
		if r.Context().Err() != nil {
			return r.Context().Err()
		}
		if sent || time.Now().After(deadline) {
			g.node.Logger.Warn("can't reach the node that has an upload",
				"peer", rt.owner, "request", s.Request.ID, "err", err)
			return errOwnerLost
		}
		if err := wait.Sleep(r.Context(), relayRetryPause); err != nil {
			return err
		}
	}
}

// withoutBody returns a final PUT for a second try, after the upload has received its body.
func withoutBody(r *http.Request) *http.Request {
	r = r.Clone(r.Context())
	r.Body, r.ContentLength = http.NoBody, 0
	for _, name := range []string{"Content-Length", "Content-Range", "Content-Type"} {
		r.Header.Del(name)
	}
	return r
}

// isMember reports whether the state has the node.
func (g *base) isMember(ctx context.Context, s *access.Session, id model.NodeID) bool {
	known := func() bool {
		nodes, err := g.state.Nodes()
		if err != nil {
			g.node.Logger.Warn("can't read the nodes", "err", err)
		}
		return slices.ContainsFunc(nodes, func(n model.Node) bool { return n.ID == id })
	}
	return known() || s.Wait(ctx, images.Latest) == nil && known()
}

// relayOnce relays a request once. If sent is true, part of the body was consumed, so the request can't be relayed
// again. If the client disconnects after its whole body was sent, the owner still finishes the request.
func (g *base) relayOnce(
	w http.ResponseWriter, r *http.Request, rt route, s *access.Session,
) (sent bool, err error) {
	ctx, cancel := context.WithCancel(context.WithoutCancel(r.Context()))
	defer cancel()
	connect := relayConnectTimeout
	if !g.node.Alive(rt.owner) {
		connect = time.Second
	}
	watch := time.AfterFunc(connect, cancel)
	defer watch.Stop()
	moved := func(ended bool) {
		if ended {
			watch.Reset(relayResponseTimeout)
		} else {
			watch.Reset(2 * request.BodyIdle) // the client's own deadline is half of that
		}
	}
	body := &relayBody{src: r.Body, expected: r.ContentLength != 0, onProgress: moved, reading: make(chan struct{}, 1)}
	ctx = httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{
		GotConn: func(httptrace.GotConnInfo) { moved(!body.expected) },
	})

	resp, err := g.node.Relay.RoundTrip(g.relayRequest(ctx, r, rt, s, body))
	var answer []byte
	if err == nil { // the answer is short, and is read first since the owner may die before its end
		defer func() { _ = resp.Body.Close() }() // after body.stop, since it waits for a read of the request's body
		watch.Reset(relayResponseTimeout)
		answer, err = io.ReadAll(resp.Body)
	}
	if err != nil {
		body.stop(w)
		if broken := body.readError(); broken != nil {
			return true, broken
		}
		return body.started.Load(), fmt.Errorf("%w: %w", errOwnerSilent, err)
	}
	if resp.Header.Get(access.HeaderVersion) != "" {
		body.stop(w)
		return true, fsm.ErrAccessChanged
	}
	g.addUploadURL(resp.Header, r)
	return true, g.copyResponse(w, resp, answer, body)
}

// relayRequest returns the request to the owner.
func (g *base) relayRequest(
	ctx context.Context, r *http.Request, rt route, s *access.Session, body *relayBody,
) *http.Request {
	out := r.Clone(ctx)
	out.URL = &url.URL{Scheme: "http", Host: string(rt.owner), Path: "/relay" + rt.path(), RawQuery: r.URL.RawQuery}
	out.Host, out.RequestURI = "", ""
	out.Close = false // all relayed requests share the connection
	out.Header.Set(request.HeaderID, s.Request.ID)
	for _, name := range hopHeaders {
		out.Header.Del(name)
	}
	s.Relay(out.Header)
	if r.ContentLength == 0 {
		out.Body = http.NoBody
		return out
	}
	// With this header, the body is sent only when the owner reads it. Otherwise a body that waits would fill the
	// buffer that all relayed requests share.
	out.Header.Set("Expect", "100-continue")
	out.Body = body
	return out
}

// copyResponse sends the owner's answer to the client. If the client has not sent its whole body yet, it gets a short
// time to read the answer, and then the connection is closed.
func (g *base) copyResponse(w http.ResponseWriter, resp *http.Response, answer []byte, body *relayBody) error {
	early := body.expected && !body.ended.Load()
	control := http.NewResponseController(w)
	for name, values := range resp.Header {
		w.Header()[name] = values
	}
	for _, name := range hopHeaders {
		w.Header().Del(name)
	}
	if early {
		_ = control.EnableFullDuplex() // else HTTP/1 would read the rest first
		w.Header().Set("Connection", "close")
	}
	w.WriteHeader(resp.StatusCode)
	_, err := w.Write(answer)
	if early {
		_ = control.Flush()
		body.stop(w)
		_, _ = io.CopyN(io.Discard, body.src, lingerBytes)
	}
	if err != nil {
		return fmt.Errorf("relay the answer of an upload's node: %w", err)
	}
	return nil
}

// relayBody is a client's body on its way to the owner. The transport may still read the body after RoundTrip has
// returned. stop ends that, so that nothing uses the request after its handler has returned.
type relayBody struct {
	src        io.Reader
	expected   bool             // the request has a body at all
	onProgress func(ended bool) // called after each read
	started    atomic.Bool
	ended      atomic.Bool
	stopped    atomic.Bool

	reading chan struct{} // full while a read is under way; waiting for a mutex would stop the fake clock of tests
	err     error         // why the client's body could not be read
}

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

// Close leaves the client's body open: the server owns it, and another try may need it.
func (b *relayBody) Close() error {
	b.stopped.Store(true)
	return nil
}

// stop prevents further reads, and waits at most lingerTime for the current one.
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

// readError returns why the client's body could not be read, or nil. It must be called after stop.
func (b *relayBody) readError() error {
	b.reading <- struct{}{}
	defer func() { <-b.reading }()
	return b.err
}

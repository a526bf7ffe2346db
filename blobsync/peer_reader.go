package blobsync

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/opencontainers/go-digest"

	"pier/internal/model"
)

// minProgress is how many bytes a peer must send within each idle timeout. Without a minimum, a trickle of single bytes
// would keep a download alive forever.
const minProgress = 16 << 10

// fillTime is how long a Read on a dedicated connection keeps collecting TLS records to fill its buffer. Returning each
// record separately would lead to small file writes, which are slow.
const fillTime = 10 * time.Millisecond

var (
	errIdle    = errors.New("the download stalled: too little data arrived within the idle timeout")
	errNotHeld = errors.New("the node does not have the blob")
	errSlow    = errors.New("the node is sending the blob too slowly")
)

// pace is the progress that a peer must make while another supplier could take its place. A request that misses its
// pace fails with errSlow. The zero value asks for no more than the idle timeout does.
type pace struct {
	// delay is how long the peer may take to respond.
	delay time.Duration
	// speed is the number of bytes per second that the peer must then send, measured over twice the delay.
	speed float64
}

// peerReader reads a blob from a peer or an upstream. Its timeout counts only the time spent waiting for the sender,
// and not the time spent on this node's disk or rate limit.
type peerReader struct {
	ctx    context.Context // the request's context, whose cause tells why it was given up
	cancel context.CancelCauseFunc
	body   io.ReadCloser
	fill   bool // whether Read tries to fill its buffer, as it does on a dedicated connection

	// The sender must deliver quota bytes within each window. Otherwise the timer cancels the request.
	window time.Duration
	quota  int
	timer  *time.Timer

	// All readers from a peer share the counter fromPeer. atWindowStart is its value when the current window began.
	fromPeer      *atomic.Int64
	atWindowStart atomic.Int64

	windowLeft time.Duration
	progress   int           // the number of bytes received in the current window
	waited     time.Duration // the total time spent in Read
}

// newPeerReader returns a reader whose timeout is already running. The caller sends a request with the reader's
// context, and then either sets body or calls stop.
func (c *cluster) newPeerReader(ctx context.Context, src supplier) *peerReader {
	r := &peerReader{fill: src.dedicated, window: idleTimeout, quota: minProgress}
	r.ctx, r.cancel = context.WithCancelCause(ctx)

	r.fromPeer = new(atomic.Int64)
	if src.kind == peerSupplier {
		r.fromPeer = c.cfg.PeerStats.Received(src.id)
	}

	if src.pace.delay == 0 || 2*src.pace.delay >= idleTimeout {
		r.timer = time.AfterFunc(idleTimeout, func() { r.cancel(errIdle) })
		r.beginWindow()
		return r
	}

	r.window = 2 * src.pace.delay
	r.quota = max(1, int(src.pace.speed*r.window.Seconds()))
	r.timer = time.AfterFunc(idleTimeout, r.checkPace)
	r.beginWindow()

	r.timer.Reset(src.pace.delay)
	return r
}

func (r *peerReader) beginWindow() {
	r.progress = 0
	r.windowLeft = r.window
	r.atWindowStart.Store(r.fromPeer.Load())
}

// checkPace is called when the request has missed its pace. It gives the request up, unless the peer has kept that pace
// over all requests together. This request is then only waiting for its share of a busy link.
func (r *peerReader) checkPace() {
	total := r.fromPeer.Load()
	if total-r.atWindowStart.Swap(total) >= int64(r.quota) {
		r.timer.Reset(r.window)
		return
	}

	r.cancel(errSlow)
}

// read requests the byte range [offset, end) of a blob from a peer or an upstream. It returns errNotHeld if a peer
// lacks the blob, and a *referral if the peer names another node to ask.
func (c *cluster) read(ctx context.Context, src supplier, b model.Blob, offset, end int64) (*peerReader, error) {
	if src.kind == upstreamSupplier {
		return c.readUpstream(ctx, b, offset)
	}

	r := c.newPeerReader(ctx, src)

	req, err := http.NewRequestWithContext(r.ctx, http.MethodGet, c.blobURL(src, b), nil)
	if err != nil {
		r.stop()
		return nil, err
	}
	req.Header.Set("Range", fmt.Sprintf("bytes=%d-%d", offset, end-1))
	req.Close = src.dedicated

	resp, err := c.peers.Transport().RoundTrip(req)
	r.timer.Stop()
	if err != nil {
		err = r.cause(err)
		r.stop()
		return nil, err
	}

	r.body = resp.Body
	if err := checkRange(resp, offset); err != nil {
		return nil, errors.Join(err, r.Close())
	}

	return r, nil
}

// blobURL returns the URL for downloading a blob from a peer. server.serveBlob describes its parameters.
func (c *cluster) blobURL(src supplier, b model.Blob) string {
	query := url.Values{}
	if src.join {
		query = joinQuery(b)
	}
	if src.refer {
		query.Set("reader", string(c.peers.ID()))
	}

	return fmt.Sprintf("http://%s/blobs/%s?%s", src.id, b.Digest, query.Encode())
}

// joinQuery returns the query parameters that ask a peer to download a blob if necessary. They describe the blob in
// full, because the peer's replicated state may not list it yet.
func joinQuery(b model.Blob) url.Values {
	return url.Values{
		"join":   {"1"},
		"size":   {strconv.FormatInt(b.Size, 10)},
		"origin": {string(b.Origin)},
		"since":  {strconv.FormatUint(b.Since, 10)},
		"copy":   {b.CopyIn},
	}
}

// parseJoinQuery is the inverse of joinQuery.
func parseJoinQuery(d digest.Digest, query url.Values) (model.Blob, error) {
	size, sizeErr := strconv.ParseUint(query.Get("size"), 10, 62)
	since, sinceErr := strconv.ParseUint(query.Get("since"), 10, 64)

	b := model.Blob{
		Digest: d,
		Size:   int64(size),
		Origin: model.NodeID(query.Get("origin")),
		Since:  since,
		CopyIn: query.Get("copy"),
	}

	return b, errors.Join(sizeErr, sinceErr)
}

// checkRange returns an error unless the response body is the blob's content starting at offset.
func checkRange(resp *http.Response, offset int64) error {
	contentRange := resp.Header.Get("Content-Range")

	switch resp.StatusCode {
	case http.StatusNotFound:
		return errNotHeld
	case http.StatusSeeOther:
		return &referral{to: model.NodeID(resp.Header.Get(referralHeader))}
	case http.StatusOK:
		if offset == 0 {
			return nil
		}
	case http.StatusPartialContent:
		if strings.HasPrefix(contentRange, fmt.Sprintf("bytes %d-", offset)) {
			return nil
		}
	}

	return fmt.Errorf("unexpected response to a request for the blob from offset %d: %s with Content-Range %q",
		offset, resp.Status, contentRange)
}

func (r *peerReader) Read(p []byte) (int, error) {
	started := time.Now()
	r.timer.Reset(r.windowLeft)

	n, err := r.body.Read(p)
	for r.fill && err == nil && n < len(p) && time.Since(started) < fillTime {
		var more int
		more, err = r.body.Read(p[n:])
		n += more
	}

	r.timer.Stop()
	elapsed := time.Since(started)
	r.waited += elapsed
	r.windowLeft -= elapsed

	r.fromPeer.Add(int64(n))
	r.progress += n

	// If the window is over although the request still runs, checkPace has extended it.
	if r.progress >= r.quota || r.windowLeft <= 0 {
		r.beginWindow()
	}

	if err != nil && !errors.Is(err, io.EOF) {
		return n, r.cause(err)
	}

	return n, err
}

// cause returns errIdle or errSlow if the request was given up for that reason, and err otherwise.
func (r *peerReader) cause(err error) error {
	cause := context.Cause(r.ctx)
	if errors.Is(cause, errIdle) || errors.Is(cause, errSlow) {
		return cause
	}

	return err
}

func (r *peerReader) stop() {
	r.timer.Stop()
	r.cancel(nil)
}

func (r *peerReader) Close() error {
	r.stop()
	return r.body.Close()
}

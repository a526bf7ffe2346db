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

const (
	// joinTimeout is how long this node waits for the first byte from a peer that has to download the blob itself.
	// After the timeout, this node tries other peers, because it may be able to reach a replica that the first peer
	// can't.
	joinTimeout = 2 * time.Second

	// nearJoinTimeout replaces joinTimeout for a peer in this node's zone. Such a peer may be waiting on a slow link
	// between zones, which this node would have to use too.
	nearJoinTimeout = 8 * time.Second
)

var (
	errIdle    = errors.New("the download stalled: too little data arrived within the idle timeout")
	errNotHeld = errors.New("the node does not have the blob")
	errSlow    = errors.New("the node is sending the blob too slowly")
)

// peerReader reads a blob from a peer or an upstream. Its idle timeout counts only the time spent waiting for the
// sender, and not the time spent on this node's disk or rate limit.
type peerReader struct {
	ctx    context.Context // the request's context, whose cause tells which timeout expired
	cancel context.CancelCauseFunc
	body   io.ReadCloser
	fill   bool // whether Read tries to fill its buffer, as it does on a dedicated connection

	timer    *time.Timer   // cancels the request when the idle timeout expires
	idleLeft time.Duration // how much of the idle timeout remains
	progress int           // the number of bytes received since the idle timeout was last reset
}

// newPeerReader returns a reader whose idle timeout is already running. The caller sends a request with the reader's
// context, and then either sets body or calls stop.
func newPeerReader(ctx context.Context, fill bool) *peerReader {
	ctx, cancel := context.WithCancelCause(ctx)

	return &peerReader{
		ctx:      ctx,
		cancel:   cancel,
		fill:     fill,
		timer:    time.AfterFunc(idleTimeout, func() { cancel(errIdle) }),
		idleLeft: idleTimeout,
	}
}

// read requests the byte range [offset, end) of a blob from a peer or an upstream. It returns errNotHeld if a peer
// lacks the blob, and a *referral if the peer names another node to ask.
func (c *cluster) read(ctx context.Context, src supplier, b model.Blob, offset, end int64) (*peerReader, error) {
	if src.id == upstreamID {
		return c.readUpstream(ctx, b, offset)
	}

	r := newPeerReader(ctx, src.dedicated)

	// The join timeout doesn't apply to a new blob from an upstream: the upstream may take longer to respond, and there
	// is no other replica to fall back to.
	if src.join && !isUnlinked(b) {
		timeout := joinTimeout
		if src.near {
			timeout = nearJoinTimeout
		}

		firstByte := time.AfterFunc(timeout, func() { r.cancel(errNotHeld) })
		defer firstByte.Stop()
	}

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
	r.timer.Reset(r.idleLeft)

	n, err := r.body.Read(p)
	for r.fill && err == nil && n < len(p) && time.Since(started) < fillTime {
		var more int
		more, err = r.body.Read(p[n:])
		n += more
	}

	r.timer.Stop()
	r.idleLeft -= time.Since(started)

	r.progress += n
	if r.progress >= minProgress {
		r.progress = 0
		r.idleLeft = idleTimeout
	}

	if err != nil && !errors.Is(err, io.EOF) {
		return n, r.cause(err)
	}

	return n, err
}

// cause returns errIdle or errNotHeld if one of this reader's timeouts has canceled the request, and err otherwise.
func (r *peerReader) cause(err error) error {
	cause := context.Cause(r.ctx)
	if errors.Is(cause, errIdle) || errors.Is(cause, errNotHeld) {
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

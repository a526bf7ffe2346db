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

// minProgress is how much a peer must send within each idle timeout. Without it, single bytes would keep a download
// alive.
const minProgress = 16 << 10

// fillTime is when a download with its own connection stops asking for more TLS records to fill its buffer. Small
// writes to a file are slow.
const fillTime = 10 * time.Millisecond

// joinTimeout is how long this node waits for the first byte of a peer that has to download the blob itself. Then this
// node tries others, since it may be able to reach a copy that the peer can't reach. A peer in this node's zone
// gets nearJoinTimeout, since it may be waiting for a slow link that this node would use too.
const (
	joinTimeout     = 2 * time.Second
	nearJoinTimeout = 8 * time.Second
)

var (
	errIdle    = errors.New("the node sent too little for too long")
	errNotHeld = errors.New("the node does not have the blob")
	errSlow    = errors.New("the node sends slowly")
)

// peerReader reads a blob from a peer. Its idle timeout counts only the time spent waiting for the peer, not for this
// node's disk or rate limit.
type peerReader struct {
	io.Closer
	ctx      context.Context // of the request; its cause says why this node gave up
	cancel   context.CancelCauseFunc
	from     io.Reader
	fill     bool // Read tries to fill its buffer
	timer    *time.Timer
	idleLeft time.Duration // of the idle timeout
	progress int           // bytes since the idle timeout began
}

// read requests the bytes of a blob from an offset to an end.
func (c *cluster) read(ctx context.Context, src supplier, b model.Blob, offset, end int64) (*peerReader, error) {
	if src.id == upstreamID {
		return c.readUpstream(ctx, b, offset)
	}
	ctx, cancel := context.WithCancelCause(ctx)
	r := &peerReader{ctx: ctx, cancel: cancel, idleLeft: idleTimeout}
	r.timer = time.AfterFunc(idleTimeout, func() { cancel(errIdle) })
	query, patience := url.Values{}, joinTimeout
	if src.join {
		query = joinQuery(b)
	}
	if src.refer {
		query.Set("reader", string(c.peers.ID()))
	}
	if src.near {
		patience = nearJoinTimeout
	}
	if src.join && !isUnlinked(b) { // an upstream may take longer, and no other node has the blob
		first := time.AfterFunc(patience, func() { cancel(errNotHeld) })
		defer first.Stop()
	}
	url := fmt.Sprintf("http://%s/blobs/%s?%s", src.id, b.Digest, query.Encode())
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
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
	r.Closer, r.from, r.fill = resp.Body, resp.Body, src.dedicated
	if err := checkRange(resp, offset); err != nil {
		return nil, errors.Join(err, r.Close())
	}
	return r, nil
}

// joinQuery returns the query that asks a peer to download a blob if it lacks it. It describes the blob, since the
// peer's state may not have it yet.
func joinQuery(b model.Blob) url.Values {
	return url.Values{
		"join": {"1"}, "size": {strconv.FormatInt(b.Size, 10)}, "origin": {string(b.Origin)},
		"since": {strconv.FormatUint(b.Since, 10)}, "copy": {b.CopyIn},
	}
}

// parseJoinQuery returns the blob that joinQuery has described.
func parseJoinQuery(d digest.Digest, query url.Values) (model.Blob, error) {
	size, badSize := strconv.ParseUint(query.Get("size"), 10, 62)
	since, badSince := strconv.ParseUint(query.Get("since"), 10, 64)
	b := model.Blob{Digest: d, Size: int64(size), Origin: model.NodeID(query.Get("origin")), Since: since}
	b.CopyIn = query.Get("copy")
	return b, errors.Join(badSize, badSince)
}

// checkRange returns an error unless the response has content that begins at the offset.
func checkRange(resp *http.Response, offset int64) error {
	got, want := resp.Header.Get("Content-Range"), fmt.Sprintf("bytes %d-", offset)
	switch {
	case resp.StatusCode == http.StatusNotFound:
		return errNotHeld
	case resp.StatusCode == http.StatusSeeOther:
		return &referral{to: model.NodeID(resp.Header.Get(referralHeader))}
	case resp.StatusCode == http.StatusOK && offset == 0,
		resp.StatusCode == http.StatusPartialContent && strings.HasPrefix(got, want):
		return nil
	}
	return fmt.Errorf("answered %s with Content-Range %q to a request from offset %d", resp.Status, got, offset)
}

func (r *peerReader) Read(p []byte) (int, error) {
	started := time.Now()
	r.timer.Reset(r.idleLeft)
	n, err := r.from.Read(p)
	for r.fill && err == nil && n < len(p) && time.Since(started) < fillTime {
		var more int
		more, err = r.from.Read(p[n:])
		n += more
	}
	r.timer.Stop()
	r.idleLeft -= time.Since(started)
	if r.progress += n; r.progress >= minProgress {
		r.progress, r.idleLeft = 0, idleTimeout
	}
	if err != nil && !errors.Is(err, io.EOF) {
		err = r.cause(err)
	}
	return n, err
}

// cause returns the reason why this node gave up, or err if it didn't.
func (r *peerReader) cause(err error) error {
	if cause := context.Cause(r.ctx); errors.Is(cause, errIdle) || errors.Is(cause, errNotHeld) {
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
	return r.Closer.Close()
}

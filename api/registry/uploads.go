package registry

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"strings"
	"time"

	"github.com/opencontainers/go-digest"

	"pier/api/access"
	"pier/api/apierr"
	"pier/api/limits"
	"pier/blobsync"
	"pier/fsm"
)

// uploads answers requests for uploads.
type uploads struct {
	*base
	open limits.Pool // uploads that were started here
}

// post mounts a blob that the cluster has, takes a whole blob at once, or starts an upload. Without a majority it
// refuses at once, because the upload couldn't be finished. If this disk is full, another node takes the upload.
func (g *uploads) post(w http.ResponseWriter, r *http.Request, rt route, s *access.Session) error {
	if err := g.node.CheckMajority(); err != nil && !s.IsRelayed() {
		return err
	}
	query := r.URL.Query()
	if query.Has("mount") {
		mounted, err := g.mount(w, r, rt, s)
		if mounted || err != nil {
			return err
		}
	}
	if !s.IsRelayed() {
		if rt.owner = fsm.NodeID(g.sync.UploadNode(r.Context())); rt.owner != g.node.ID {
			r = r.Clone(r.Context())
			query.Del("mount")
			r.URL.RawQuery = query.Encode()
			return g.relay(w, r, rt, s)
		}
	}
	algorithm := digest.Algorithm(query.Get("digest-algorithm"))
	switch algorithm {
	case "":
		algorithm = digest.SHA256
	case digest.SHA256, digest.SHA512:
	default:
		return apierr.New(400, apierr.DigestInvalid, "unknown digest-algorithm; use sha256 or sha512")
	}
	if d := query.Get("digest"); d != "" {
		return g.postWhole(w, r, rt, s, d)
	}
	up, err := g.sync.Uploads.New(string(rt.repo), algorithm)
	if err != nil {
		return fmt.Errorf("start an upload: %w", err)
	}
	if _, err := g.open.Acquire(r.Context(), s.Request.Source, 1, session{up}); err != nil {
		_ = up.Cancel()
		return err
	}
	g.describe(w, rt.repo, up)
	return accepted(w)
}

// session is an upload as a limits.Holder. Its lease is never released: a finished upload reports limits.Ended, so the
// pool takes the lease back when another upload needs it.
type session struct{ *blobsync.Upload }

// End cancels the upload. Its client gets BLOB_UPLOAD_UNKNOWN and starts the blob again.
func (s session) End() { _ = s.Cancel() }

// postWhole takes a blob in the POST itself. The upload ends with the request.
func (g *uploads) postWhole(w http.ResponseWriter, r *http.Request, rt route, s *access.Session, text string) error {
	d, err := fsm.ParseDigest(text)
	if err != nil {
		return err
	}
	up, err := g.sync.Uploads.New(string(rt.repo), d.Algorithm())
	if err != nil {
		return fmt.Errorf("start an upload: %w", err)
	}
	defer func() { _ = up.Cancel() }() // does nothing after Commit
	if _, err := up.Append(context.WithoutCancel(r.Context()), -1, g.withinQuota(rt.repo, r.Body)); err != nil {
		return fmt.Errorf("receive a whole blob: %w", err)
	}
	size, err := g.commit(r.Context(), rt.repo, up, d)
	if err != nil {
		return fmt.Errorf("commit %s: %w", d, err)
	}
	return g.linkBlob(w, r, rt, s, up, d, size)
}

// commit makes an upload a blob, unless it exceeds a quota. The state checks the quota too, but only after the blob's
// file was stored.
func (g *uploads) commit(ctx context.Context, repo fsm.Repo, up *blobsync.Upload, d digest.Digest) (int64, error) {
	if _, err := g.state.Blob(repo, d); isUnknown(err) {
		if err := g.checkQuota(repo); err != nil {
			_ = up.Cancel()
			return 0, err
		}
	}
	return up.Commit(context.WithoutCancel(ctx), d)
}

// find returns the upload of a route, if it belongs to the route's repository.
func (g *uploads) find(rt route) (*blobsync.Upload, error) {
	return g.sync.Uploads.Find(string(rt.repo), rt.upload)
}

// describe sets the upload's location and range. The range of an empty upload is 0-0, as in other registries.
func (g *uploads) describe(w http.ResponseWriter, repo fsm.Repo, up *blobsync.Upload) {
	rt := route{kind: kindUpload, repo: repo, owner: g.node.ID, upload: up.ID()}
	h := w.Header()
	h.Set("Location", rt.path())
	h.Set("Range", "0-"+strconv.FormatInt(max(up.Size()-1, 0), 10))
	h.Set("Docker-Upload-UUID", string(rt.owner)+"."+rt.upload)
}

func (g *uploads) get(w http.ResponseWriter, _ *http.Request, rt route, _ *access.Session) error {
	up, err := g.find(rt)
	if err != nil {
		return err
	}
	g.describe(w, rt.repo, up)
	w.WriteHeader(http.StatusNoContent)
	return nil
}

func (g *uploads) delete(w http.ResponseWriter, _ *http.Request, rt route, _ *access.Session) error {
	up, err := g.find(rt)
	if err != nil {
		return err
	}
	if err := up.Cancel(); err != nil {
		return fmt.Errorf("cancel an upload: %w", err)
	}
	w.WriteHeader(http.StatusNoContent)
	return nil
}

// patch appends a chunk. If the body is interrupted, the upload keeps what was received.
func (g *uploads) patch(w http.ResponseWriter, r *http.Request, rt route, _ *access.Session) error {
	up, err := g.find(rt)
	if err != nil {
		return err
	}
	c, err := g.appendChunk(r, rt.repo, up)
	if _, misplaced := errors.AsType[*blobsync.OffsetError](err); misplaced {
		return g.outOfOrder(w, rt, up, c)
	}
	if err != nil {
		return err
	}
	g.describe(w, rt.repo, up)
	return accepted(w)
}

// put appends the last chunk if the request has one, commits the blob and links it. A client or proxy that lost
// the answer can repeat the request and gets the same answer. Therefore a request continues without its client once
// all its bytes are here: otherwise the repeated bytes would be appended again.
func (g *uploads) put(w http.ResponseWriter, r *http.Request, rt route, s *access.Session) error {
	d, err := fsm.ParseDigest(r.URL.Query().Get("digest"))
	if err != nil {
		return err
	}
	up, err := g.find(rt)
	if err != nil {
		return err
	}
	c, err := g.appendChunk(r, rt.repo, up)
	_, misplaced := errors.AsType[*blobsync.OffsetError](err)
	if err != nil && !misplaced {
		return err
	}
	// A chunk at another offset may be a repeated one. Then the upload's bytes already match the digest.
	var size int64
	err = g.retryWhileBusy(r.Context(), func() (err error) {
		size, err = g.commit(r.Context(), rt.repo, up, d)
		return err
	})
	if misplaced && errors.Is(err, blobsync.ErrDigestMismatch) {
		return g.outOfOrder(w, rt, up, c)
	}
	if err != nil {
		return fmt.Errorf("commit %s: %w", d, err)
	}
	if misplaced {
		_, _ = io.Copy(io.Discard, r.Body)
	}
	return g.linkBlob(w, r, rt, s, up, d, size)
}

// linkBlob adds a blob that this node stores to the repository, and answers 201. It continues if the client
// disconnects: the client will retry and expect the blob.
func (g *uploads) linkBlob(
	w http.ResponseWriter, r *http.Request, rt route, s *access.Session, up *blobsync.Upload, d digest.Digest,
	size int64,
) error {
	cmd := fsm.LinkBlob{Repo: rt.repo, Digest: d, Size: size, Origin: g.node.ID}
	err := g.link(context.WithoutCancel(r.Context()), s, cmd)
	if err == nil || errors.Is(err, fsm.ErrQuota) { // a refused blob counts in no quota, so its file must not be protected
		up.Linked()
	}
	if err != nil {
		return fmt.Errorf("link %s: %w", d, err)
	}
	return created(w, route{kind: kindBlob, repo: rt.repo, digest: d})
}

// created answers 201 for the blob or the manifest at a route.
func created(w http.ResponseWriter, rt route) error {
	h := w.Header()
	h.Set("Location", rt.path())
	h.Set(headerDigest, rt.digest.String())
	h.Set("Content-Length", "0")
	w.WriteHeader(http.StatusCreated)
	return nil
}

// chunk is the position of a request's body in an upload.
type chunk struct {
	at     int64 // -1 for the end of the upload
	length int64 // -1 for the length of the body
}

// parseChunk parses Content-Range in the distribution spec's form (START-END) or in HTTP's (bytes START-END/SIZE).
func parseChunk(r *http.Request) (chunk, error) {
	header := r.Header.Get("Content-Range")
	if header == "" {
		return chunk{at: -1, length: -1}, nil
	}
	s := strings.TrimPrefix(strings.TrimPrefix(strings.TrimSpace(header), "bytes "), "bytes=")
	s, _, _ = strings.Cut(s, "/")
	first, last, _ := strings.Cut(s, "-")
	start, okStart := parseOffset(first)
	end, okEnd := parseOffset(last)
	if !okStart || !okEnd || end < start {
		return chunk{}, apierr.New(400, apierr.UploadInvalid, "invalid Content-Range: want START-END with START <= END")
	}
	c := chunk{at: start, length: end - start + 1}
	if r.ContentLength >= 0 && r.ContentLength != c.length {
		return chunk{}, apierr.New(400, apierr.SizeInvalid,
			"Content-Range has %d bytes, but Content-Length is %d", c.length, r.ContentLength)
	}
	return c, nil
}

// retryWhileBusy gives another request a short time to finish with the upload. Usually that is an earlier request of
// the same client, which lost its connection and is now retrying. Some clients, such as regctl, don't retry after a
// 503.
func (g *uploads) retryWhileBusy(ctx context.Context, do func() error) error {
	deadline := time.Now().Add(g.limits.BusyWait)
	for {
		err := do()
		if !errors.Is(err, blobsync.ErrUploadBusy) || time.Now().After(deadline) {
			return err
		}
		if err := pause(ctx, busyPause); err != nil {
			return err
		}
	}
}

const busyPause = 20 * time.Millisecond

// appendChunk appends the body to the upload; a PUT may have none. If the chunk doesn't start at the end of the upload,
// the error is a *blobsync.OffsetError. While the upload is busy, nothing of the body is read.
func (g *uploads) appendChunk(r *http.Request, repo fsm.Repo, up *blobsync.Upload) (chunk, error) {
	c, err := parseChunk(r)
	if err != nil || r.ContentLength == 0 && r.Method == http.MethodPut {
		return c, err
	}
	body := g.withinQuota(repo, r.Body)
	if c.length >= 0 {
		body = io.LimitReader(body, c.length)
	}
	var n int64
	err = g.retryWhileBusy(r.Context(), func() (err error) {
		n, err = up.Append(context.WithoutCancel(r.Context()), c.at, body)
		return err
	})
	if errors.Is(err, fsm.ErrQuota) {
		_ = up.Cancel() // else its bytes would still count, and other uploads fail too
	}
	switch {
	case err != nil:
		return c, fmt.Errorf("append to an upload: %w", err)
	case c.length < 0:
		return c, nil
	case n != c.length:
		return c, apierr.New(400, apierr.SizeInvalid, "Content-Range has %d bytes, but the body had %d", c.length, n)
	}
	return c, expectEOF(r.Body)
}

// quotaStep is how many bytes of an upload arrive between two checks of the quota.
const quotaStep = 1 << 20

// quotaReader is the body of an upload. It fails when the uploads on this node would exceed a quota: a blob counts only
// once it is linked, and until then uploads could fill the disk.
type quotaReader struct {
	io.Reader
	check func() error
	left  int // until the next check
}

func (g *uploads) withinQuota(repo fsm.Repo, body io.Reader) io.Reader {
	return &quotaReader{Reader: body, check: func() error { return g.checkQuota(repo) }}
}

func (g *uploads) checkQuota(repo fsm.Repo) error {
	return g.state.CheckQuota(repo, func(to func(fsm.Repo) bool) int64 {
		return g.sync.Uploads.Bytes(func(label string) bool { return to(fsm.Repo(label)) })
	})
}

func (q *quotaReader) Read(p []byte) (int, error) {
	if q.left <= 0 {
		if err := q.check(); err != nil {
			return 0, err
		}
		q.left = quotaStep
	}
	n, err := q.Reader.Read(p)
	q.left -= n
	return n, err
}

// outOfOrder tells the client where the upload ends.
func (g *uploads) outOfOrder(w http.ResponseWriter, rt route, up *blobsync.Upload, c chunk) error {
	g.describe(w, rt.repo, up)
	return apierr.New(416, apierr.UploadInvalid,
		"the chunk starts at %d, but the upload has %d bytes; continue there", c.at, up.Size())
}

func expectEOF(body io.Reader) error {
	var one [1]byte
	switch n, err := io.ReadFull(body, one[:]); {
	case n > 0:
		return apierr.New(400, apierr.SizeInvalid,
			"the body is longer than its Content-Range; the upload has only the bytes of the range")
	case errors.Is(err, io.EOF):
		return nil
	default:
		return err
	}
}

package registry

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"strings"

	"github.com/opencontainers/go-digest"

	"pier/api/access"
	"pier/api/apierr"
	"pier/blobsync"
	"pier/fsm"
	"pier/internal/limits"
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
		if mounted, err := g.mount(w, r, rt, s); mounted || err != nil {
			return err
		}
	}
	algorithm := digest.Algorithm(query.Get("digest-algorithm"))
	if algorithm != "" && algorithm != digest.SHA256 && algorithm != digest.SHA512 {
		return apierr.New(400, apierr.DigestInvalid, "unknown digest-algorithm; use sha256 or sha512")
	}
	if d, err := fsm.ParseDigest(query.Get("digest")); err == nil { // else put refuses it
		algorithm = d.Algorithm()
	}
	up, err := g.sync.Uploads.New(string(rt.repo), algorithm)
	if errors.Is(err, blobsync.ErrNoSpace) && !s.IsRelayed() {
		if rt.owner = fsm.NodeID(g.sync.UploadNode(r.Context())); rt.owner != g.node.ID {
			r = r.Clone(r.Context())
			query.Del("mount")
			r.URL.RawQuery = query.Encode()
			return g.relay(w, r, rt, s)
		}
	}
	if err != nil {
		return fmt.Errorf("start an upload: %w", err)
	}
	if query.Get("digest") != "" { // the body is the whole blob, and the upload ends with the request
		defer func() { _ = up.Cancel() }() // does nothing after Commit
		return g.put(w, r, rt, s, up)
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

// uploadHandler answers a request for an upload that exists.
type uploadHandler func(w http.ResponseWriter, r *http.Request, rt route, s *access.Session, up *blobsync.Upload) error

// find makes a handler that calls serve with the route's upload, if the upload belongs to the route's repository.
func (g *uploads) find(serve uploadHandler) handler {
	return func(w http.ResponseWriter, r *http.Request, rt route, s *access.Session) error {
		up, err := g.sync.Uploads.Find(string(rt.repo), rt.upload)
		if err != nil {
			return err
		}
		return serve(w, r, rt, s, up)
	}
}

// describe sets the upload's location and range. The range of an empty upload is 0-0, as in other registries.
func (g *uploads) describe(w http.ResponseWriter, repo fsm.Repo, up *blobsync.Upload) {
	rt := route{kind: kindUpload, repo: repo, owner: g.node.ID, upload: up.ID()}
	h := w.Header()
	h.Set("Location", rt.path())
	h.Set("Range", "0-"+strconv.FormatInt(max(up.Size()-1, 0), 10))
	h.Set("Docker-Upload-UUID", string(rt.owner)+"."+rt.upload)
}

func (g *uploads) get(w http.ResponseWriter, _ *http.Request, rt route, _ *access.Session, up *blobsync.Upload) error {
	g.describe(w, rt.repo, up)
	w.WriteHeader(http.StatusNoContent)
	return nil
}

func deleteUpload(w http.ResponseWriter, _ *http.Request, _ route, _ *access.Session, up *blobsync.Upload) error {
	if err := up.Cancel(); err != nil {
		return fmt.Errorf("cancel an upload: %w", err)
	}
	w.WriteHeader(http.StatusNoContent)
	return nil
}

// patch appends a chunk. If the body is interrupted, the upload keeps what was received.
func (g *uploads) patch(
	w http.ResponseWriter, r *http.Request, rt route, _ *access.Session, up *blobsync.Upload,
) error {
	if err := up.Lock(r.Context(), g.limits.BusyWait); err != nil {
		return err
	}
	defer up.Unlock()
	err := g.appendChunk(r, rt.repo, up)
	if errors.Is(err, blobsync.ErrOffset) {
		return g.outOfOrder(w, rt.repo, up)
	}
	if err != nil {
		return err
	}
	g.describe(w, rt.repo, up)
	return accepted(w)
}

// put commits the blob and links it to the repository. A client or proxy that lost the answer can repeat the request
// and gets the same answer. Therefore a request continues without its client once all its bytes are here: otherwise
// the repeated bytes would be appended again.
func (g *uploads) put(w http.ResponseWriter, r *http.Request, rt route, s *access.Session, up *blobsync.Upload) error {
	d, err := fsm.ParseDigest(r.URL.Query().Get("digest"))
	if err != nil {
		return err
	}
	if err := g.commit(w, r, rt.repo, up, d); err != nil {
		return fmt.Errorf("commit %s: %w", d, err)
	}
	_, _ = io.Copy(io.Discard, r.Body) // a repeated chunk wasn't read
	cmd := fsm.LinkBlob{Repo: rt.repo, Digest: d, Size: up.Size(), Origin: g.node.ID}
	err = g.link(context.WithoutCancel(r.Context()), s, cmd)
	if err == nil || errors.Is(err, fsm.ErrQuota) { // a refused blob counts in no quota, so its file must not be protected
		up.Linked()
	}
	if err != nil {
		return fmt.Errorf("link %s: %w", d, err)
	}
	return created(w, route{kind: kindBlob, repo: rt.repo, digest: d})
}

// commit appends the last chunk if the request has one, and makes the upload a blob.
func (g *uploads) commit(
	w http.ResponseWriter, r *http.Request, repo fsm.Repo, up *blobsync.Upload, d digest.Digest,
) error {
	if err := up.Lock(r.Context(), g.limits.BusyWait); err != nil {
		return err
	}
	defer up.Unlock()
	err := g.appendChunk(r, repo, up)
	// A chunk at another offset may be a repeated one. Then the upload's bytes already match the digest.
	misplaced := errors.Is(err, blobsync.ErrOffset)
	if err != nil && !misplaced {
		return err
	}
	if _, err := g.state.Blob(repo, d); isUnknown(err) {
		if err := g.checkQuota(repo, up); err != nil { // the state checks it too, but only after the file was stored
			return err
		}
	}
	err = up.Commit(d)
	if misplaced && errors.Is(err, blobsync.ErrDigestMismatch) {
		return g.outOfOrder(w, repo, up)
	}
	return err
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

// parseChunk returns where a request's body begins in the upload, and its length. Both are -1 without Content-Range,
// and for a POST. The header has the distribution spec's form (START-END) or HTTP's (bytes START-END/SIZE).
func parseChunk(r *http.Request) (at, length int64, err error) {
	header := r.Header.Get("Content-Range")
	if header == "" || r.Method == http.MethodPost {
		return -1, -1, nil
	}
	s := strings.TrimPrefix(strings.TrimPrefix(strings.TrimSpace(header), "bytes "), "bytes=")
	s, _, _ = strings.Cut(s, "/")
	first, last, _ := strings.Cut(s, "-")
	start, okStart := parseOffset(first)
	end, okEnd := parseOffset(last)
	if !okStart || !okEnd || end < start {
		return 0, 0, apierr.New(400, apierr.UploadInvalid, "invalid Content-Range: want START-END with START <= END")
	}
	length = end - start + 1
	if r.ContentLength >= 0 && r.ContentLength != length {
		return 0, 0, apierr.New(400, apierr.SizeInvalid,
			"Content-Range has %d bytes, but Content-Length is %d", length, r.ContentLength)
	}
	return start, length, nil
}

// appendChunk appends the body to an upload that the caller has locked; a PUT may have none. If the chunk doesn't
// start at the end of the upload, the error is blobsync.ErrOffset.
func (g *uploads) appendChunk(r *http.Request, repo fsm.Repo, up *blobsync.Upload) error {
	at, length, err := parseChunk(r)
	if err != nil || r.ContentLength == 0 && r.Method == http.MethodPut {
		return err
	}
	var body io.Reader = &quotaReader{Reader: r.Body, check: func() error { return g.checkQuota(repo, up) }}
	if length >= 0 {
		body = io.LimitReader(body, length)
	}
	switch n, err := up.Append(at, body); {
	case err != nil:
		return fmt.Errorf("append to an upload: %w", err)
	case length < 0:
		return nil
	case n != length:
		return apierr.New(400, apierr.SizeInvalid, "Content-Range has %d bytes, but the body had %d", length, n)
	}
	extra, err := io.Copy(io.Discard, io.LimitReader(r.Body, 1))
	if extra > 0 {
		return apierr.New(400, apierr.SizeInvalid,
			"the body is longer than its Content-Range; the upload has only the bytes of the range")
	}
	return err
}

// checkQuota cancels an upload if the uploads on this node exceed a quota. Otherwise its bytes would still count, and
// other uploads would fail too.
func (g *uploads) checkQuota(repo fsm.Repo, up *blobsync.Upload) error {
	err := g.state.CheckQuota(repo, func(to func(fsm.Repo) bool) int64 {
		return g.sync.Uploads.Bytes(func(label string) bool { return to(fsm.Repo(label)) })
	})
	if errors.Is(err, fsm.ErrQuota) {
		_ = up.Cancel()
	}
	return err
}

// quotaStep is how many bytes of an upload arrive between two checks of the quota.
const quotaStep = 512 << 10

// quotaReader is the body of an upload. It fails when the uploads on this node would exceed a quota: a blob counts only
// once it is linked, and until then uploads could fill the disk.
type quotaReader struct {
	io.Reader
	check func() error
	left  int // until the next check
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
func (g *uploads) outOfOrder(w http.ResponseWriter, repo fsm.Repo, up *blobsync.Upload) error {
	g.describe(w, repo, up)
	return apierr.New(416, apierr.UploadInvalid, "the upload has %d bytes; the next chunk must start there", up.Size())
}

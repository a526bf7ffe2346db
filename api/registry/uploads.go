package registry

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strconv"
	"strings"

	"github.com/opencontainers/go-digest"

	"pier/api/access/httpguard"
	"pier/api/apierr"
	"pier/api/request"
	"pier/blobsync"
	"pier/images"
	"pier/internal/oci"
)

// uploads holds the handlers for the paths under /v2/NAME/blobs/uploads/.
type uploads struct{ *base }

// post begins the push of a blob. Depending on the query, it mounts a blob that the cluster already has, receives a
// whole blob, or starts an upload session.
func (h *uploads) post(w http.ResponseWriter, r *http.Request, rt route, s *httpguard.Session) error {
	query := r.URL.Query()
	if query.Has("mount") {
		mounted, err := h.mount(w, r, rt, s)
		if mounted || err != nil {
			return err
		}
	}

	err := h.start(w, r, rt, s, query)
	elsewhere, ok := errors.AsType[*images.ElsewhereError](err)
	if !ok {
		return err
	}

	// This node's disk lacks space, hangs or refuses writes, so another node becomes the owner of the upload.
	rt.owner = elsewhere.Other
	query.Del("mount")
	relayed := r.Clone(r.Context())
	relayed.URL.RawQuery = query.Encode()

	_, err = h.relay(w, relayed, rt, s)
	if errors.Is(err, images.ErrUploadLost) {
		return errSendAgain
	}
	return err
}

// start opens an upload session on this node. If the query has a digest, the request body is the whole blob, and start
// stores it right away instead.
func (h *uploads) start(
	w http.ResponseWriter, r *http.Request, rt route, s *httpguard.Session, query url.Values,
) error {
	algorithm := digest.Algorithm(query.Get("digest-algorithm"))
	if algorithm != "" && algorithm != digest.SHA256 && algorithm != digest.SHA512 {
		return apierr.New(400, apierr.DigestInvalid, "unknown digest-algorithm; use sha256 or sha512")
	}

	if query.Get("digest") == "" {
		up, err := h.images.Blobs.StartUpload(r.Context(), s.Who(), rt.repo, algorithm)
		if err != nil {
			return err
		}

		h.watchDelivery(r, up)
		h.describe(w, r, rt.repo, up)
		return accepted(w)
	}

	d, err := digestParameter(r, "digest")
	if err != nil {
		return err
	}

	content := images.DeclaredContent{Reader: r.Body, Length: r.ContentLength}
	if err := h.images.Blobs.Put(r.Context(), s.Who(), rt.repo, d, content); err != nil {
		return err
	}

	return created(w, route{kind: kindBlob, repo: rt.repo, digest: d})
}

// digestParameter parses the named query parameter as a digest.
func digestParameter(r *http.Request, name string) (digest.Digest, error) {
	return oci.ParseDigest(request.Unescape(r.URL.Query().Get(name)))
}

// uploadHandler serves a request for an existing upload session.
type uploadHandler func(w http.ResponseWriter, r *http.Request, rt route, s *httpguard.Session, up images.Upload) error

// withUpload returns a handler that looks up the route's upload and passes it to serve. The lookup fails if the upload
// was started for a different repository.
func (h *uploads) withUpload(serve uploadHandler) handler {
	return func(w http.ResponseWriter, r *http.Request, rt route, s *httpguard.Session) error {
		up, err := h.images.Blobs.FindUpload(s.Who(), rt.repo, rt.upload)
		if errors.Is(err, images.ErrUploadLost) && mayBeginBlob(r) {
			return h.takeOver(w, r, rt, s)
		}
		if err != nil {
			return err
		}
		return serve(w, r, rt, s, up)
	}
}

// describe sets the headers that tell the client the upload's URL and which bytes have arrived. As in other registries,
// the range of an empty upload is 0-0.
func (h *uploads) describe(w http.ResponseWriter, r *http.Request, repo oci.Repo, up images.Upload) {
	rt := route{kind: kindUpload, repo: repo, owner: h.node.ID, upload: up.ID()}
	lastByte := max(up.ReportSize()-1, 0)

	header := w.Header()
	header.Set("Location", rt.path())
	header.Set("Range", "0-"+strconv.FormatInt(lastByte, 10))
	header.Set("Docker-Upload-UUID", string(rt.owner)+"."+rt.upload)
	h.addUploadURL(header, r)
}

// addUploadURL repeats an upload's Location as an absolute URL in a second header, which Ollama needs. Location itself
// stays relative, so that other clients work behind any proxy.
func (h *base) addUploadURL(header http.Header, r *http.Request) {
	if header.Get("Docker-Upload-UUID") != "" {
		header.Set("Docker-Upload-Location", h.access.ClaimedOrigin(r)+header.Get("Location"))
	}
}

// get reports how much of an upload has arrived, so that the client can resume it.
func (h *uploads) get(w http.ResponseWriter, r *http.Request, rt route, _ *httpguard.Session, up images.Upload) error {
	h.describe(w, r, rt.repo, up)
	w.WriteHeader(http.StatusNoContent)
	return nil
}

// deleteUpload cancels an upload and discards its data.
func deleteUpload(w http.ResponseWriter, _ *http.Request, _ route, _ *httpguard.Session, up images.Upload) error {
	if err := up.Cancel(); err != nil {
		return fmt.Errorf("cancel an upload: %w", err)
	}
	w.WriteHeader(http.StatusNoContent)
	return nil
}

// patch appends the request body to an upload.
func (h *uploads) patch(
	w http.ResponseWriter, r *http.Request, rt route, _ *httpguard.Session, up images.Upload,
) error {
	chunk, err := readChunk(r)
	if err != nil {
		return err
	}

	if err := up.Append(r.Context(), chunk); err != nil {
		return h.explainOffset(w, r, rt.repo, up, err)
	}

	h.describe(w, r, rt.repo, up)
	return accepted(w)
}

// put commits an upload. The request body is the last chunk, and may be empty.
func (h *uploads) put(w http.ResponseWriter, r *http.Request, rt route, s *httpguard.Session, up images.Upload) error {
	d, err := digestParameter(r, "digest")
	if err != nil {
		return err
	}

	lastChunk, err := readChunk(r)
	if err != nil {
		return err
	}

	s.Request.Attempt.Subject.Size = up.Size()

	if err := up.Commit(r.Context(), s.Who(), d, lastChunk); err != nil {
		return h.explainOffset(w, r, rt.repo, up, err)
	}

	return created(w, route{kind: kindBlob, repo: rt.repo, digest: d})
}

// created responds with status 201, and with the location and digest of the blob or manifest that was stored.
func created(w http.ResponseWriter, rt route) error {
	header := w.Header()
	header.Set("Location", rt.path())
	header.Set(headerDigest, rt.digest.String())
	header.Set("Content-Length", "0")
	w.WriteHeader(http.StatusCreated)
	return nil
}

// parseChunk parses the Content-Range header, and returns the chunk's offset in the upload and its length. Both are -1
// if the request has no range. It accepts the distribution spec's form (START-END) and HTTP's (bytes START-END/SIZE).
func parseChunk(r *http.Request) (offset, length int64, err error) {
	header := r.Header.Get("Content-Range")

	// Clients that compute END as the size minus 1 send "0--1" for an empty blob.
	isEmptyBlob := r.ContentLength == 0 && strings.HasSuffix(header, "--1")
	if header == "" || isEmptyBlob {
		return -1, -1, nil
	}

	bounds := strings.TrimSpace(header)
	bounds = strings.TrimPrefix(bounds, "bytes ")
	bounds = strings.TrimPrefix(bounds, "bytes=")
	bounds, _, _ = strings.Cut(bounds, "/")

	first, last, _ := strings.Cut(bounds, "-")
	start, validStart := parseOffset(first)
	end, validEnd := parseOffset(last)
	if !validStart || !validEnd || end < start {
		return 0, 0, apierr.New(400, apierr.UploadInvalid, "invalid Content-Range: want START-END with START <= END")
	}

	length = end - start + 1
	if r.ContentLength >= 0 && r.ContentLength != length {
		return 0, 0, apierr.New(400, apierr.SizeInvalid,
			"Content-Range has %d bytes, but Content-Length is %d", length, r.ContentLength)
	}

	return start, length, nil
}

// readChunk returns a Chunk that streams the request body. For a PUT without a body, it returns the zero Chunk.
func readChunk(r *http.Request) (images.Chunk, error) {
	offset, length, err := parseChunk(r)
	if err != nil {
		return images.Chunk{}, err
	}

	switch {
	case r.ContentLength == 0 && r.Method == http.MethodPut:
		return images.Chunk{}, nil
	case length < 0:
		content := images.DeclaredContent{Reader: r.Body, Length: r.ContentLength}
		return images.Chunk{At: images.AtEnd, Content: content}, nil
	default:
		content := images.DeclaredContent{Reader: &rangeBody{body: r.Body, length: length}, Length: length}
		return images.Chunk{At: offset, Content: content}, nil
	}
}

// rangeBody checks a request body against its Content-Range. It never returns more bytes than the range has, and fails
// if the body turns out to be shorter or longer.
type rangeBody struct {
	body   io.Reader
	length int64 // the number of bytes in the range
	read   int64 // the number of bytes returned so far
}

func (b *rangeBody) Read(p []byte) (int, error) {
	remaining := b.length - b.read
	if remaining == 0 {
		extra, err := io.CopyN(io.Discard, b.body, 1)
		if extra > 0 {
			return 0, apierr.New(400, apierr.SizeInvalid,
				"the body is longer than its Content-Range; only the bytes within the range were added to the upload")
		}
		return 0, err
	}

	n, err := b.body.Read(p[:min(int64(len(p)), remaining)])
	b.read += int64(n)
	if err == io.EOF && b.read < b.length {
		return n, apierr.New(400, apierr.SizeInvalid, "Content-Range has %d bytes, but the body had %d", b.length, b.read)
	}

	return n, err
}

// explainOffset handles a chunk that didn't start at the end of its upload: it turns blobsync.ErrOffset into a response
// that tells the client where to continue. It returns other errors unchanged.
func (h *uploads) explainOffset(
	w http.ResponseWriter, r *http.Request, repo oci.Repo, up images.Upload, err error,
) error {
	if !errors.Is(err, blobsync.ErrOffset) {
		return err
	}

	h.describe(w, r, repo, up)
	return apierr.New(416, apierr.UploadInvalid, "the upload has %d bytes; the next chunk must start there", up.Size())
}

// parseOffset parses a non-negative decimal number. It caps the result at 2^62-1, so that callers can add to it without
// an overflow.
func parseOffset(s string) (int64, bool) {
	n, err := strconv.ParseUint(s, 10, 62)
	return int64(n), err == nil || errors.Is(err, strconv.ErrRange)
}

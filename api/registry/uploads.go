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

	"pier/api/access"
	"pier/api/apierr"
	"pier/api/request"
	"pier/blobsync"
	"pier/fsm"
	"pier/images"
)

// uploads answers requests for uploads.
type uploads struct{ *base }

// post mounts a blob that the cluster has, takes a whole blob at once, or starts an upload. If this disk is full,
// hangs or refuses writes, another node takes the request.
func (g *uploads) post(w http.ResponseWriter, r *http.Request, rt route, s *access.Session) error {
	query := r.URL.Query()
	if query.Has("mount") {
		if mounted, err := g.mount(w, r, rt, s); mounted || err != nil {
			return err
		}
	}
	err := g.start(w, r, rt, s, query)
	if full, ok := errors.AsType[*images.ElsewhereError](err); ok {
		r, rt.owner = r.Clone(r.Context()), full.Other
		query.Del("mount")
		r.URL.RawQuery = query.Encode()
		return g.relay(w, r, rt, s)
	}
	return err
}

// start starts an upload on this node. If the request has a digest, its body is the whole blob.
func (g *uploads) start(w http.ResponseWriter, r *http.Request, rt route, s *access.Session, query url.Values) error {
	algorithm := digest.Algorithm(query.Get("digest-algorithm"))
	if algorithm != "" && algorithm != digest.SHA256 && algorithm != digest.SHA512 {
		return apierr.New(400, apierr.DigestInvalid, "unknown digest-algorithm; use sha256 or sha512")
	}
	if query.Get("digest") == "" {
		up, err := g.images.Blobs.StartUpload(r.Context(), s.Who(), rt.repo, algorithm)
		if err != nil {
			return err
		}
		g.describe(w, r, rt.repo, up)
		return accepted(w)
	}
	d, err := digestParameter(r, "digest")
	if err == nil {
		err = g.images.Blobs.Put(r.Context(), s.Who(), rt.repo, d, r.Body)
	}
	if err != nil {
		return err
	}
	return created(w, route{kind: kindBlob, repo: rt.repo, digest: d})
}

func digestParameter(r *http.Request, name string) (digest.Digest, error) {
	return fsm.ParseDigest(request.Unescape(r.URL.Query().Get(name)))
}

// uploadHandler answers a request for an upload that exists.
type uploadHandler func(w http.ResponseWriter, r *http.Request, rt route, s *access.Session, up images.Upload) error

// withUpload makes a handler that calls serve with the route's upload, if the upload belongs to the route's repository.
func (g *uploads) withUpload(serve uploadHandler) handler {
	return func(w http.ResponseWriter, r *http.Request, rt route, s *access.Session) error {
		up, err := g.images.Blobs.FindUpload(rt.repo, rt.upload)
		if err != nil {
			return err
		}
		return serve(w, r, rt, s, up)
	}
}

// describe sets the upload's location and range. The range of an empty upload is 0-0, as in other registries.
func (g *uploads) describe(w http.ResponseWriter, r *http.Request, repo fsm.Repo, up images.Upload) {
	rt := route{kind: kindUpload, repo: repo, owner: g.node.ID, upload: up.ID()}
	h := w.Header()
	h.Set("Location", rt.path())
	h.Set("Range", "0-"+strconv.FormatInt(max(up.Size()-1, 0), 10))
	h.Set("Docker-Upload-UUID", string(rt.owner)+"."+rt.upload)
	g.addUploadURL(h, r)
}

// addUploadURL repeats the Location of an upload as a whole URL, which Ollama needs. Location itself stays a path, so
// that other clients work behind any proxy.
func (g *base) addUploadURL(h http.Header, r *http.Request) {
	if h.Get("Docker-Upload-UUID") != "" {
		h.Set("Docker-Upload-Location", g.access.ClaimedOrigin(r)+h.Get("Location"))
	}
}

func (g *uploads) get(w http.ResponseWriter, r *http.Request, rt route, _ *access.Session, up images.Upload) error {
	g.describe(w, r, rt.repo, up)
	w.WriteHeader(http.StatusNoContent)
	return nil
}

func deleteUpload(w http.ResponseWriter, _ *http.Request, _ route, _ *access.Session, up images.Upload) error {
	if err := up.Cancel(); err != nil {
		return fmt.Errorf("cancel an upload: %w", err)
	}
	w.WriteHeader(http.StatusNoContent)
	return nil
}

// patch appends a chunk.
func (g *uploads) patch(w http.ResponseWriter, r *http.Request, rt route, _ *access.Session, up images.Upload) error {
	chunk, err := readChunk(r)
	if err == nil {
		err = up.Append(r.Context(), chunk)
	}
	if err != nil {
		return g.explainOffset(w, r, rt.repo, up, err)
	}
	g.describe(w, r, rt.repo, up)
	return accepted(w)
}

// put finishes an upload. Its body is the last chunk, and may be empty.
func (g *uploads) put(w http.ResponseWriter, r *http.Request, rt route, s *access.Session, up images.Upload) error {
	d, err := digestParameter(r, "digest")
	if err != nil {
		return err
	}
	last, err := readChunk(r)
	if err == nil {
		err = up.Commit(r.Context(), s.Who(), d, last)
	}
	if err != nil {
		return g.explainOffset(w, r, rt.repo, up, err)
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

// parseChunk returns where a request's body begins in the upload, and its length. Both are -1 without Content-Range.
// The header has the distribution spec's form (START-END) or HTTP's (bytes START-END/SIZE).
func parseChunk(r *http.Request) (at, length int64, err error) {
	header := r.Header.Get("Content-Range")
	if header == "" || r.ContentLength == 0 && strings.HasSuffix(header, "--1") { // an empty blob ends before it begins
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

// readChunk returns the chunk in a request's body, without reading it.
func readChunk(r *http.Request) (images.Chunk, error) {
	at, length, err := parseChunk(r)
	switch {
	case err != nil || r.ContentLength == 0 && r.Method == http.MethodPut:
		return images.Chunk{}, err
	case length < 0:
		return images.Chunk{At: images.AtEnd, Content: r.Body}, nil
	}
	return images.Chunk{At: at, Content: &rangeBody{body: r.Body, length: length}}, nil
}

// rangeBody is a body with a Content-Range. It returns only the bytes of the range, and fails if the body has fewer or
// more.
type rangeBody struct {
	body         io.Reader
	length, read int64
}

func (b *rangeBody) Read(p []byte) (int, error) {
	if b.read == b.length {
		extra, err := io.CopyN(io.Discard, b.body, 1)
		if extra > 0 {
			err = apierr.New(400, apierr.SizeInvalid,
				"the body is longer than its Content-Range; the upload has only the bytes of the range")
		}
		return 0, err
	}
	n, err := b.body.Read(p[:min(int64(len(p)), b.length-b.read)])
	if b.read += int64(n); err == io.EOF && b.read < b.length {
		err = apierr.New(400, apierr.SizeInvalid, "Content-Range has %d bytes, but the body had %d", b.length, b.read)
	}
	return n, err
}

// explainOffset tells the client where the upload ends, if err says that a chunk begins elsewhere. It returns other
// errors as they are.
func (g *uploads) explainOffset(
	w http.ResponseWriter, r *http.Request, repo fsm.Repo, up images.Upload, err error,
) error {
	if !errors.Is(err, blobsync.ErrOffset) {
		return err
	}
	g.describe(w, r, repo, up)
	return apierr.New(416, apierr.UploadInvalid, "the upload has %d bytes; the next chunk must start there", up.Size())
}

package blobsync

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"time"

	"github.com/opencontainers/go-digest"

	"pier/blobsync/store"
	"pier/internal/model"
)

// maxList bounds a list of blobs in a request or an answer, in bytes.
const maxList = 16 << 20

// Handler serves the requests of other nodes below /blobs/.
func (s *Sync) Handler() http.Handler {
	h := server{s}
	mux := http.NewServeMux()
	mux.HandleFunc("GET /blobs/{digest}", h.serveBlob)
	mux.HandleFunc("POST /blobs/has", serveList(s.have))
	mux.HandleFunc("POST /blobs/lacks", func(w http.ResponseWriter, r *http.Request) {
		serveList(func(list []model.Blob) []digest.Digest { return s.fetches.unavailable(r.Context(), list) })(w, r)
	})
	mux.HandleFunc("POST /blobs/keeps", s.surplus.serveKeeps)
	mux.HandleFunc("POST /blobs/ensure", h.serveEnsure)
	mux.HandleFunc("POST /blobs/space", h.serveSpace)
	h.handleUploads(mux)
	return mux
}

type server struct{ *Sync }

// serveList answers a list of blobs with the digests that pick returns for it.
func serveList(pick func([]model.Blob) []digest.Digest) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		if list, ok := readList(w, r); ok {
			_ = json.NewEncoder(w).Encode(pick(list))
		}
	}
}

func readList(w http.ResponseWriter, r *http.Request) ([]model.Blob, bool) {
	var list []model.Blob
	if err := json.NewDecoder(io.LimitReader(r.Body, maxList)).Decode(&list); err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return nil, false
	}
	return list, true
}

// serveEnsure downloads the listed blobs, and writes a line for each blob once it is on this disk.
func (s server) serveEnsure(w http.ResponseWriter, r *http.Request) {
	list, ok := readList(w, r)
	if !ok {
		return
	}
	ctx, cancel := context.WithTimeout(r.Context(), ensureTimeout)
	defer cancel()
	flush := http.NewResponseController(w)
	here, missing := s.counted(list)
	for _, d := range here {
		_, _ = fmt.Fprintln(w, d)
	}
	if len(missing) == 0 {
		return
	}
	_ = flush.Flush()
	s.fetches.fetchForPush(ctx, missing, func(d digest.Digest) {
		_, _ = fmt.Fprintln(w, d)
		_ = flush.Flush()
	})
}

// serveBlob sends a blob from this disk. Nodes later in the chain ask with join=1. If this node should hold the blob
// but lacks it, it then downloads the blob, and sends the bytes while they arrive.
func (s server) serveBlob(w http.ResponseWriter, r *http.Request) {
	d := digest.Digest(r.PathValue("digest"))
	src := &Reader{s: s.Sync, ctx: r.Context(), blob: model.Blob{Digest: d}}
	f, err := s.store.Open(d)
	s.refetchDamaged(d, err)
	if err == nil {
		src.blob.Size, src.from = f.Size(), f
	} else if dl := s.joinDownload(r, d); dl != nil {
		src.blob, src.from = dl.blob, &follower{ctx: r.Context(), download: dl, buf: newBuffer(dl.blob.Size)}
	} else {
		http.Error(w, store.ErrUnknown.Error(), http.StatusNotFound)
		return
	}
	defer func() { _ = src.Close() }()
	w.Header().Set("Content-Type", "application/octet-stream")
	http.ServeContent(&countingWriter{ResponseWriter: w, s: s.Sync, size: src.blob.Size}, r, "", time.Time{}, src)
}

// joinDownload joins or starts the download of a blob that this node should hold. It returns nil if no byte arrives.
func (s server) joinDownload(r *http.Request, d digest.Digest) *download {
	b, err := s.index.Blob(d)
	if b.CopyIn = r.URL.Query().Get("copy"); b.CopyIn != "" && errors.Is(err, ErrUnwanted) {
		b.Digest = d
		b.Size, err = strconv.ParseInt(r.URL.Query().Get("size"), 10, 64)
	}
	if r.URL.Query().Get("join") == "" || err != nil || !s.holdsHere(d, s.peers.Nodes()) {
		return nil
	}
	dl, err := s.fetches.joinOrStart(b)
	if err != nil {
		return nil
	}
	if _, _, err := dl.partial.WaitFor(r.Context(), 0); err != nil {
		dl.leave()
		return nil
	}
	return dl
}

// countingWriter counts the bytes sent to other nodes.
type countingWriter struct {
	http.ResponseWriter
	s    *Sync
	size int64 // of the blob
}

// ReadFrom copies with a larger buffer than io.Copy.
func (w *countingWriter) ReadFrom(src io.Reader) (int64, error) {
	return io.CopyBuffer(struct{ io.Writer }{w}, src, newBuffer(w.size))
}

func (w *countingWriter) Write(p []byte) (int, error) {
	n, err := w.ResponseWriter.Write(p)
	w.s.served.Add(int64(n))
	return n, err
}

package blobsync

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"time"

	"github.com/opencontainers/go-digest"

	"pier/blobsync/store"
	"pier/internal/model"
)

// maxMessageSize bounds a list of blobs in a request or an answer, in bytes.
const maxMessageSize = 16 << 20

// referralHeader names the node that a reader is referred to.
const referralHeader = "Pier-Node"

// Handler serves the requests of other nodes below /blobs/.
func (s *Sync) Handler() http.Handler {
	h := server{s}
	mux := http.NewServeMux()
	mux.HandleFunc("GET /blobs/{digest}", h.serveBlob)
	mux.HandleFunc("POST /blobs/has", h.serveHas)
	mux.HandleFunc("POST /blobs/reads", serveList(s.readable))
	mux.HandleFunc("POST /blobs/sends", serveList(s.fetches.sendable))
	mux.HandleFunc("POST /blobs/lacks", func(w http.ResponseWriter, r *http.Request) {
		serveList(func(list []model.Blob) []digest.Digest { return s.fetches.unavailable(r.Context(), list) })(w, r)
	})
	mux.HandleFunc("POST /blobs/keeps", s.surplus.serveKeeps)
	mux.HandleFunc("POST /blobs/inventory", h.serveInventory)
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
	if err := json.NewDecoder(io.LimitReader(r.Body, maxMessageSize)).Decode(&list); err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return nil, false
	}
	return list, true
}

// serveEnsure downloads the listed blobs, and writes a line for each blob once it is on this disk. With
// arrived=1 it starts no download, and answers only for the blobs that are here or are arriving.
func (s server) serveEnsure(w http.ResponseWriter, r *http.Request) {
	list, ok := readList(w, r)
	if !ok {
		return
	}
	if r.URL.Query().Has("arrived") {
		list = s.arrived(list)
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

// serveBlob sends a blob from this disk. With join=1 it also sends the bytes of a download while they arrive, and
// starts that download if this node should hold the blob. If the request names its reader, the answer may be a
// referral.
func (s server) serveBlob(w http.ResponseWriter, r *http.Request) {
	d := digest.Digest(r.PathValue("digest"))
	if reader := model.NodeID(r.URL.Query().Get("reader")); reader != "" {
		if to := s.referrals.choose(s.layout(), d, s.peers.ID(), reader); to != s.peers.ID() {
			w.Header().Set(referralHeader, string(to))
			w.WriteHeader(http.StatusSeeOther)
			return
		}
	}
	src := &Reader{s: s.Sync, ctx: r.Context(), blob: model.Blob{Digest: d}}
	f, err := s.store.Open(d)
	if err == nil {
		s.store.Cache.Use(d)
		src.blob.Size, src.from = f.Size(), f
	} else if dl := s.joinDownload(r, d); dl != nil {
		src.blob, src.from = dl.blob, &tailReader{ctx: r.Context(), download: dl, buf: newBuffer(dl.blob.Size)}
	} else if f, err = s.store.Open(d); err == nil { // the download has just ended
		src.blob.Size, src.from = f.Size(), f
	} else {
		http.Error(w, store.ErrUnknown.Error(), http.StatusNotFound)
		return
	}
	defer func() { _ = src.Close() }()
	w.Header().Set("Content-Type", "application/octet-stream")
	http.ServeContent(&countingWriter{ResponseWriter: w, s: s.Sync, size: src.blob.Size}, r, "", time.Time{}, src)
}

// joinDownload joins the download of a blob, or starts it if this node should hold the blob. It returns nil if no byte
// arrives.
func (s server) joinDownload(r *http.Request, d digest.Digest) *download {
	query := r.URL.Query()
	if !query.Has("join") || !s.fetches.isRunning(d) && !s.layout().Holds(s.peers.ID(), d) {
		return nil
	}
	b, err := s.index.Blob(d)
	if b.CopyIn = query.Get("copy"); errors.Is(err, ErrUnwanted) {
		b, err = parseJoinQuery(d, query)
	}
	if err != nil {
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

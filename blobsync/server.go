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
	"pier/internal/peerrpc"
)

// maxMessageSize limits the size in bytes of a JSON request or response between nodes.
const maxMessageSize = 16 << 20

// referralHeader is the response header that names the node from which a peer should download a blob instead.
const referralHeader = "Pier-Node"

// Handler returns the HTTP handler for the requests that other nodes send below /blobs/. It doesn't authenticate them,
// so it must be served only to cluster members.
//
// These endpoints take a JSON list of blobs, and return the digests of those for which the statement is true:
//
//	has    This node has a durable replica.
//	keeps  This node has a durable replica, and isn't about to give it up.
//	reads  This node has the file, possibly only in its cache.
//	sends  This node has the file, or has downloaded a part of it.
//	lacks  Neither this node nor its backup has the blob.
func (s *Sync) Handler() http.Handler {
	h := server{s}
	mux := http.NewServeMux()

	mux.HandleFunc("POST /blobs/has", h.serveHas)
	mux.HandleFunc("POST /blobs/keeps", s.surplus.serveKeeps)
	mux.HandleFunc("POST /blobs/probes", s.serveProbes)
	mux.HandleFunc("POST /blobs/reads", serveList(s.readable))
	mux.HandleFunc("POST /blobs/sends", serveList(s.fetches.sendable))
	mux.HandleFunc("POST /blobs/lacks", h.serveLacks)

	mux.HandleFunc("GET /blobs/{digest}", h.serveBlob)
	mux.HandleFunc("POST /blobs/batch", h.serveBatch)
	mux.HandleFunc("POST /blobs/inventory", peerrpc.Handler(maxMessageSize, s.takeInventory))
	mux.HandleFunc("POST /blobs/ensure", h.serveEnsure)
	mux.HandleFunc("POST /blobs/space", h.serveSpace)
	mux.Handle("POST /blobs/room", peerrpc.Handler(maxMessageSize, h.serveRoom))
	h.handleUploads(mux)

	return mux
}

// server groups the handlers for requests from other nodes.
type server struct{ *Sync }

// serveList returns a handler that reads a JSON list of blobs, and responds with the digests that pick selects from it.
func serveList(pick func([]model.Blob) []digest.Digest) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		if list, ok := peerrpc.ReadRequest[[]model.Blob](w, r, maxMessageSize); ok {
			_ = json.NewEncoder(w).Encode(pick(list))
		}
	}
}

func (s server) serveLacks(w http.ResponseWriter, r *http.Request) {
	pick := func(blobs []model.Blob) []digest.Digest { return s.fetches.unavailable(r.Context(), blobs) }
	serveList(pick)(w, r)
}

// serveEnsure replicates the listed blobs to this node for a push. It streams a line with each blob's digest as soon as
// the replica is durable. A line may also report progress or a full disk; see ensureResponse.line.
//
// With the parameter arrived=1, serveEnsure starts no downloads, and considers only the blobs that this node already
// has or is downloading. With second=1, it confirms a blob before that blob is durable; see secondCopyEndpoint.
func (s server) serveEnsure(w http.ResponseWriter, r *http.Request) {
	blobs, content, err := readEnsureRequest(r)
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}

	if content != nil && s.fetches.storeInline(r.Context(), blobs[0], content) {
		_, _ = fmt.Fprintln(w, blobs[0].Digest)
		return
	}

	if r.URL.Query().Has("arrived") {
		blobs = s.arrived(blobs)
	}

	ctx, cancel := context.WithTimeout(r.Context(), ensureTimeout)
	defer cancel()

	controller := http.NewResponseController(w)
	report := func(response ensureResponse) {
		_, _ = fmt.Fprintln(w, response.line())
		_ = controller.Flush()
	}

	if r.URL.Query().Has("second") {
		s.fetches.fetchAndConfirm(ctx, blobs, s.keepsFile, report)
		return
	}

	present, missing := s.counted(blobs)
	for _, d := range present {
		_, _ = fmt.Fprintln(w, d)
	}
	if len(missing) == 0 {
		return
	}

	_ = controller.Flush()
	s.fetches.fetchForPush(ctx, missing, report)
}

// serveBlob sends a blob to another node.
//
// With the parameter join=1, it also relays a blob that is still being downloaded, and starts that download if this
// node should hold the blob. With the parameter reader, which is the requesting node's ID, it may instead respond with
// a referral to another node.
func (s server) serveBlob(w http.ResponseWriter, r *http.Request) {
	d := digest.Digest(r.PathValue("digest"))

	if reader := model.NodeID(r.URL.Query().Get("reader")); reader != "" {
		sender := s.referrals.choose(s.layout(), d, s.peers.ID(), reader)
		if sender != s.peers.ID() {
			w.Header().Set(referralHeader, string(sender))
			w.WriteHeader(http.StatusSeeOther)
			return
		}
	}

	from, size, err := s.openForPeer(r, d)
	if err != nil {
		http.Error(w, store.ErrUnknown.Error(), http.StatusNotFound)
		return
	}

	// This Reader never reopens the blob. If it fails, the requesting node turns to another supplier by itself.
	body := &Reader{s: s.Sync, ctx: r.Context(), blob: model.Blob{Digest: d, Size: size}, from: from}
	defer func() { _ = body.Close() }()

	w.Header().Set("Content-Type", "application/octet-stream")
	http.ServeContent(&countingWriter{ResponseWriter: w, s: s.Sync, size: size}, r, "", time.Time{}, body)
}

// openForPeer opens a blob's file or its running download, and returns the blob's size in bytes.
func (s server) openForPeer(r *http.Request, d digest.Digest) (Content, int64, error) {
	requested, _ := parseJoinQuery(d, r.URL.Query()) // A request without a description makes no claim.
	openFile := func() (*store.File, error) {
		if !s.fetches.isProven(s.claimOf(requested)) {
			return nil, store.ErrUnknown
		}
		return s.store.Open(d)
	}

	if file, err := openFile(); err == nil {
		s.store.Cache.Use(d)
		return file, file.Size(), nil
	}

	if dl := s.joinDownload(r, d); dl != nil {
		tail := &tailReader{ctx: r.Context(), download: dl, buf: newBuffer(dl.blob.Size)}
		return tail, dl.blob.Size, nil
	}

	// A download may have finished since the first attempt to open the file.
	file, err := openFile()
	if err != nil {
		return nil, 0, err
	}

	return file, file.Size(), nil
}

// joinDownload joins the download of a blob, or starts it if this node should hold the blob, and waits for the first
// byte. It returns nil if the request doesn't allow joining, or if there is no download that makes progress.
func (s server) joinDownload(r *http.Request, d digest.Digest) *download {
	query := r.URL.Query()
	if !query.Has("join") {
		return nil
	}
	if !s.fetches.isRunning(d) && !s.layout().Holds(s.peers.ID(), d) {
		return nil
	}

	// Rely on the description in the request if this node's state doesn't list the blob yet, or if an upstream has to
	// deliver it.
	requested, parseErr := parseJoinQuery(d, query)
	b, err := s.index.Blob(d)
	if errors.Is(err, ErrUnwanted) || isUnlinked(requested) {
		b, err = requested, parseErr
	}
	if err != nil {
		return nil
	}
	b.CopyIn = query.Get("copy")

	dl, err := s.fetches.joinOrStart(b)
	if err != nil {
		return nil
	}

	if !s.awaitFirstByte(r.Context(), dl) {
		dl.leave()
		return nil
	}

	return dl
}

// awaitFirstByte reports whether a download has begun to receive data. It gives up if the download's supplier doesn't
// respond to probes, because the requesting node can't see that broken link, and may be able to reach the supplier.
func (s server) awaitFirstByte(ctx context.Context, dl *download) bool {
	for ctx.Err() == nil {
		pause, cancel := context.WithTimeout(ctx, startPause)
		_, ended, err := dl.partial.WaitFor(pause, 0)
		cancel()

		if ended || err == nil {
			return err == nil
		}
		if src := dl.supplier.Load(); src != nil && src.kind == peerSupplier && s.cfg.PeerStats.Of(src.id).Silent {
			return false
		}
	}

	return false
}

// countingWriter counts the bytes sent to other nodes.
type countingWriter struct {
	http.ResponseWriter
	s    *Sync
	size int64 // the blob's size in bytes, which limits the size of the copy buffer
}

// ReadFrom implements io.ReaderFrom, to copy with a larger buffer than io.Copy would use.
func (w *countingWriter) ReadFrom(src io.Reader) (int64, error) {
	return io.CopyBuffer(struct{ io.Writer }{w}, src, newBuffer(w.size))
}

func (w *countingWriter) Write(p []byte) (int, error) {
	n, err := w.ResponseWriter.Write(p)
	w.s.served.Add(int64(n))
	return n, err
}

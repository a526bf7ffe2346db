package blobsync

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strconv"
	"sync"
	"time"

	"pier/blobsync/store"
	"pier/internal/model"
	"pier/internal/wait"
)

const (
	// defaultLargeLayer is the default of Config.LargeLayer.
	defaultLargeLayer = 64 << 20
	// noticeInterval is the time between two notices to a follower, and noticeTimeout the time for its answer.
	noticeInterval = 2 * time.Second
	noticeTimeout  = 5 * time.Second
	// maxUnanswered is how many notices in a row a follower may leave unanswered before it is replaced.
	maxUnanswered = 3
	// abandonedAfter is how long an upload may get no bytes before its followers remove their copies.
	abandonedAfter = 2 * time.Minute
	// growthPause is how long a node that has sent all bytes of an upload waits for more. Polling keeps followers out
	// of the upload's writes, and makes the pieces large.
	growthPause = 50 * time.Millisecond
)

var errRefused = errors.New("the node can't follow the upload")

// uploadNotice asks a node to follow an upload, or tells it how the upload has ended.
type uploadNotice struct {
	store.UploadState
	Origin model.NodeID // has the upload
	From   model.NodeID // sends the bytes: the origin, or the follower before this one
}

// announcer asks other nodes to follow the large uploads of this node. No upload waits for it.
type announcer struct {
	*fetcher
	announced sync.Map // *Upload → nil
}

// setUpTailing makes this node announce its large uploads, and follow those of other nodes.
func (s *Sync) setUpTailing() {
	s.cfg.LargeLayer = cmp.Or(s.cfg.LargeLayer, defaultLargeLayer)
	s.store.Uploads.Grown = (&announcer{fetcher: s.fetches}).grown
	s.fetches.tailed = &tailedUploads{
		fetches: s.fetches, dropUnwanted: s.dropUnwantedFetches, all: make(map[string]*tailedUpload),
	}
}

// grown is called after each write to an upload.
func (a *announcer) grown(u *Upload, size int64) {
	if size < a.cfg.LargeLayer {
		return
	}
	if _, known := a.announced.LoadOrStore(u, nil); known {
		return
	}
	started := u.State().Open && a.spawn(func(ctx context.Context) {
		defer a.announced.Delete(u)
		a.announce(ctx, u)
	})
	if !started {
		a.announced.Delete(u)
	}
}

// announce sends notices until the upload has ended or is abandoned. When this node stops, it sends no last notice: the
// followers keep their copies for tailLease, since the client may continue after a restart.
func (a *announcer) announce(ctx context.Context, u *Upload) {
	open, cancel := context.WithCancel(ctx)
	defer cancel()
	a.work.Go(func() {
		select {
		case <-u.Ended():
			cancel()
		case <-open.Done():
		}
	})
	var chain []model.NodeID
	failures := make(map[model.NodeID]int)
	for size, grew := int64(0), time.Now(); open.Err() == nil && time.Since(grew) < abandonedAfter; {
		state := u.State()
		chain = a.chooseTailers(state.Name, failures)
		for i, err := range a.notify(open, chain, state) {
			if failures[chain[i]]++; err == nil {
				delete(failures, chain[i])
			} else if errors.Is(err, errRefused) {
				failures[chain[i]] = maxUnanswered
			}
		}
		_ = wait.Sleep(open, noticeInterval)
		if now := u.Size(); now != size {
			size, grew = now, time.Now()
		}
	}
	if last := u.State(); ctx.Err() == nil {
		last.Open = false
		a.notify(ctx, chain, last)
	}
}

// chooseTailers returns the chain of an upload's followers. A node that has failed or was down stays out, since its
// replacement has more bytes by now. Such nodes get another chance when no other node is left.
func (a *announcer) chooseTailers(name string, failures map[model.NodeID]int) []model.NodeID {
	nodes := a.peers.Nodes()
	wanted := len(a.layoutOf(nodes).Tailers(name, a.peers.ID()))
	for i, n := range nodes {
		if !n.Up {
			failures[n.ID] = maxUnanswered
		}
		nodes[i].Up = failures[n.ID] < maxUnanswered
	}
	chain := a.layoutOf(nodes).Tailers(name, a.peers.ID())
	if len(chain) < wanted {
		for id := range failures {
			if !slices.Contains(chain, id) {
				delete(failures, id)
			}
		}
	}
	return chain
}

// notify sends a notice to each node of the chain at the same time, and returns their errors.
func (a *announcer) notify(ctx context.Context, chain []model.NodeID, state store.UploadState) []error {
	errs, from := make([]error, len(chain)), a.peers.ID()
	var sent sync.WaitGroup
	for i, id := range chain {
		notice := uploadNotice{UploadState: state, Origin: a.peers.ID(), From: from}
		sent.Go(func() { errs[i] = a.exchange(ctx, id, "follow", notice, new(struct{})) })
		from = id
	}
	sent.Wait()
	return errs
}

// exchange posts a question about an upload to a node, and reads the answer. Both are JSON.
func (c *cluster) exchange(ctx context.Context, id model.NodeID, path string, question, answer any) error {
	ctx, cancel := context.WithTimeout(ctx, noticeTimeout)
	defer cancel()
	data, err := json.Marshal(question)
	if err != nil {
		return err
	}
	url := fmt.Sprintf("http://%s/blobs/uploads/%s", id, path)
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, url, bytes.NewReader(data))
	if err != nil {
		return err
	}
	resp, err := c.peers.Transport().RoundTrip(req)
	if err != nil {
		return err
	}
	defer func() { _ = resp.Body.Close() }()
	if resp.StatusCode != http.StatusOK {
		return fmt.Errorf("%w: it answered %s", errRefused, resp.Status)
	}
	return json.NewDecoder(io.LimitReader(resp.Body, maxMessageSize)).Decode(answer)
}

// serveExchange answers the questions of exchange.
func serveExchange[Q, A any](answer func(Q) (A, error)) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		var question Q
		if err := json.NewDecoder(io.LimitReader(r.Body, maxMessageSize)).Decode(&question); err != nil {
			http.Error(w, err.Error(), http.StatusBadRequest)
		} else if a, err := answer(question); err != nil {
			http.Error(w, err.Error(), http.StatusConflict)
		} else {
			_ = json.NewEncoder(w).Encode(a)
		}
	}
}

// handleUploads adds the requests about followed uploads to mux.
func (s server) handleUploads(mux *http.ServeMux) {
	mux.HandleFunc("GET /blobs/uploads/{name}", s.serveUpload)
	mux.HandleFunc("POST /blobs/uploads/follow", serveExchange(func(n uploadNotice) (struct{}, error) {
		return struct{}{}, s.fetches.tailed.handle(n)
	}))
	mux.HandleFunc("POST /blobs/uploads/state", serveExchange(func(name string) (store.UploadState, error) {
		return s.store.Uploads.State(name), nil
	}))
}

// serveUpload sends an upload, or this node's copy of it, from an offset until the upload ends.
func (s server) serveUpload(w http.ResponseWriter, r *http.Request) {
	at, err := strconv.ParseInt(r.URL.Query().Get("offset"), 10, 64)
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	f, err := s.store.OpenGrowing(r.PathValue("name"))
	if err != nil {
		http.Error(w, err.Error(), http.StatusNotFound)
		return
	}
	defer func() { _ = f.Close() }()
	w.Header().Set("Content-Type", "application/octet-stream")
	to, buf := &countingWriter{ResponseWriter: w, s: s.Sync}, make([]byte, copyBuffer)
	for err == nil {
		size, open := f.Size()
		if at < size {
			var n int
			if n, err = f.ReadAt(buf[:min(copyBuffer-at%copyBuffer, size-at)], at); err == nil {
				_, err = to.Write(buf[:n])
			}
			at += int64(n)
		} else if !open {
			return
		} else if err = http.NewResponseController(w).Flush(); err == nil {
			err = wait.Sleep(r.Context(), growthPause)
		}
	}
}

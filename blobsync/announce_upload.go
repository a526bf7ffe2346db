package blobsync

import (
	"context"
	"errors"
	"net/http"
	"slices"
	"strconv"
	"sync"
	"time"

	"pier/blobsync/store"
	"pier/internal/cache"
	"pier/internal/model"
	"pier/internal/peerrpc"
	"pier/internal/peerstats"
	"pier/internal/wait"
)

// A large upload is replicated while the client is still sending it. The node that receives the upload, its origin,
// sends periodic notices to a few other nodes, the tailers, which read the growing file like tail -f. This file has the
// origin's side, and tail_upload.go has the tailers' side.

const (
	// defaultLargeLayer is the default of Config.LargeLayer.
	defaultLargeLayer = 64 << 20
	// ordinaryLayer is the size from which an upload is tailed if every storage node is going to keep its blob.
	ordinaryLayer = 2 << 20

	// noticeInterval is the time between two notices to a node that tails an upload, and noticeTimeout is how long that
	// node has to respond.
	noticeInterval = 2 * time.Second
	noticeTimeout  = 5 * time.Second

	// maxUnanswered is the number of consecutive failed notices after which a tailing node is replaced.
	maxUnanswered = 3

	// abandonedAfter is how long an upload may receive no data before the tailing nodes are told to drop their copies.
	abandonedAfter = 2 * time.Minute

	// growthPause is how often a node checks an upload for new data after it has forwarded all data so far. Polling
	// keeps replication off the upload's write path, and batches the data into large chunks.
	growthPause = 50 * time.Millisecond
)

var errRefused = errors.New("the node can't replicate the upload while it is in progress")

// uploadNotice asks a node to start or keep tailing an upload, or tells it how the upload has ended.
type uploadNotice struct {
	store.UploadState
	Origin model.NodeID // the node that receives the upload from the client
	From   model.NodeID // the node to read from: the origin, or the previous node in the chain
}

// announcer asks other nodes to tail this node's large uploads. It works in the background.
type announcer struct {
	*fetcher
	announced sync.Map // maps each *Upload that is being announced to its *pacer
}

// setUpTailing makes this node announce its large uploads, and tail those of other nodes.
func (s *Sync) setUpTailing() {
	a := &announcer{fetcher: s.fetches}
	s.store.Uploads.Grown = a.grown

	s.fetches.tailed = &tailedUploads{
		fetches:   s.fetches,
		all:       make(map[string]*tailedUpload),
		committed: cache.New[string, struct{}](maxCommitted),
	}
}

// minTailedSize returns the size in bytes below which no upload is tailed.
func (c *cluster) minTailedSize() int64 { return min(ordinaryLayer, c.cfg.LargeLayer) }

// isWorthTailing reports whether other nodes should tail an upload that has reached size bytes. A blob's holders depend
// on its digest. With fewer replicas than nodes, a tailer may thus copy in vain, which only a large layer is worth.
func (c *cluster) isWorthTailing(size int64) bool {
	if size >= c.cfg.LargeLayer {
		return true
	}
	if size < ordinaryLayer {
		return false
	}

	layout := c.layout()
	return layout.Replicas() >= len(layout.Active())
}

// grown is called after each write to an upload. It starts announcing the upload once that is worthwhile, and from then
// on paces it.
func (a *announcer) grown(u *Upload, size int64) {
	if size < a.minTailedSize() {
		return
	}
	if pace, known := a.announced.Load(u); known {
		pace.(*pacer).hold(size)
		return
	}
	if !u.State().Open || !a.isWorthTailing(size) {
		return
	}

	pace := newPacer(a.cfg.LargeLayer * 3 / 2)
	a.announced.Store(u, pace)

	started := a.spawn(func(ctx context.Context) {
		defer a.announced.Delete(u)
		a.announce(ctx, u, pace)
	})
	if !started {
		a.announced.Delete(u)
	}
}

// announce keeps other nodes tailing an upload until it ends or is abandoned, and then tells them the outcome.
func (a *announcer) announce(ctx context.Context, u *Upload, pace *pacer) {
	whileOpen, cancel := context.WithCancel(ctx)
	defer cancel()

	a.work.Go(func() {
		select {
		case <-u.Ended():
			cancel()
		case <-whileOpen.Done():
		}
	})

	chain := a.notifyWhileGrowing(whileOpen, u, pace)
	pace.lift()

	// A node that is shutting down sends no final notice. The client may resume the upload after a restart, so the other
	// nodes should keep their copies until tailLease expires.
	if ctx.Err() != nil {
		return
	}

	final := u.State()
	final.Open = false
	a.notify(ctx, chain, final, false)
}

// notifyWhileGrowing sends periodic notices about an upload until ctx ends or the upload is abandoned. It returns the
// nodes that it notified last.
func (a *announcer) notifyWhileGrowing(ctx context.Context, u *Upload, pace *pacer) []model.NodeID {
	var chain, racers []model.NodeID
	failures := make(map[model.NodeID]int)
	lastResorts := a.lastResorts() // Only a race changes them, because a new tailer has to start from the beginning.

	var lastSize int64
	lastGrowth := time.Now()
	for ctx.Err() == nil && time.Since(lastGrowth) < abandonedAfter {
		state := u.State()
		chain = a.chooseTailers(state.Name, failures, lastResorts)

		// Nodes that join a race drop their copies afterwards, unless they have become tailers.
		isRacing := pace.raceStart != nil
		if isRacing {
			racers = without(a.layout().Active(), slices.Concat(chain, a.lastResorts(), []model.NodeID{a.peers.ID()}))
			racers = append(racers, chain...)
			chain = racers
		} else {
			a.notify(ctx, without(racers, chain), store.UploadState{Name: state.Name}, false)
			racers = nil
		}

		late := time.AfterFunc(lateNotice, pace.lift)
		sizes, errs := a.notify(ctx, chain, state, isRacing)
		late.Stop()

		for i, id := range chain {
			_, refused := errors.AsType[*peerrpc.StatusError](errs[i])

			switch {
			case errs[i] == nil:
				delete(failures, id)
			case refused:
				failures[id] = maxUnanswered
			default:
				failures[id]++
			}
		}

		isSlowed := state.Size > pace.limit.Load()
		if losers := pace.race(sizes, isSlowed); len(losers) > 0 {
			lastResorts = append(a.lastResorts(), losers...)
		}

		if copied, ok := a.copiedByQuorum(sizes); ok {
			pace.update(copied, state.Size)
		} else {
			pace.lift()
		}

		select {
		case <-ctx.Done():
		case <-time.After(noticeInterval):
		case <-pace.isHeld:
			_ = wait.Sleep(ctx, pacedInterval)
		}

		if size := u.Size(); size != lastSize {
			lastSize = size
			lastGrowth = time.Now()
		}
	}

	return chain
}

// lastResorts returns the nodes that are unusable, or much farther away than the nodes that a push needs.
func (c *cluster) lastResorts() []model.NodeID {
	layout := c.layout()
	others := without(layout.Active(), []model.NodeID{c.peers.ID()})
	needed := c.distanceTo(layout.Quorum()-1, others)

	return slices.DeleteFunc(others, func(id model.NodeID) bool {
		return c.isPreferred(layout, id) && !c.isFar(id, needed)
	})
}

// chooseTailers returns the chain of nodes that should tail an upload. It reads and updates failures, which counts each
// node's consecutive failed notices.
func (a *announcer) chooseTailers(
	name string, failures map[model.NodeID]int, lastResorts []model.NodeID,
) []model.NodeID {
	self := a.peers.ID()
	nodes := a.peers.Nodes()
	wanted := len(a.layoutOf(nodes).Tailers(name, self))

	// A node that has failed or was down stays excluded after it recovers, because by then its replacement has copied
	// more of the upload.
	for i, n := range nodes {
		if a.cfg.PeerStats.Health(n) >= peerstats.Silent {
			failures[n.ID] = maxUnanswered
		}
		nodes[i].Up = failures[n.ID] < maxUnanswered

		// Placement assumes that non-voters are far away, and puts them at the end of the chain.
		nodes[i].NonVoter = n.NonVoter || slices.Contains(lastResorts, n.ID)
	}
	chain := a.layoutOf(nodes).Tailers(name, self)

	// If there are no replacements left, the excluded nodes get another chance in the next round.
	if len(chain) < wanted {
		for id := range failures {
			if !slices.Contains(chain, id) {
				delete(failures, id)
			}
		}
	}

	return chain
}

// notify sends a notice to all nodes of the chain concurrently. It returns how many bytes those that respond have
// copied, and the errors in the chain's order. Each node is to read from the one before it, unless direct is set.
func (a *announcer) notify(
	ctx context.Context, chain []model.NodeID, state store.UploadState, direct bool,
) (map[model.NodeID]int64, []error) {
	ctx, cancel := context.WithTimeout(ctx, noticeTimeout)
	defer cancel()

	errs := make([]error, len(chain))
	responses := make([]tailProgress, len(chain))
	peerrpc.Each(chain, func(i int, id model.NodeID) {
		notice := uploadNotice{UploadState: state, Origin: a.peers.ID(), From: a.peers.ID()}
		if i > 0 && !direct {
			notice.From = chain[i-1]
		}
		errs[i] = a.rpc().Call(ctx, id, "uploads/follow", notice, &responses[i])
	})

	sizes := make(map[model.NodeID]int64)
	for i, response := range responses {
		if errs[i] == nil {
			sizes[chain[i]] = response.Size
		}
	}
	return sizes, errs
}

// handleUploads registers the endpoints that nodes use to tail each other's uploads.
func (s server) handleUploads(mux *http.ServeMux) {
	mux.HandleFunc("GET /blobs/uploads/{name}", s.serveUpload)

	follow := func(_ context.Context, notice uploadNotice) (tailProgress, error) {
		err := s.fetches.tailed.handle(notice)
		return tailProgress{Size: s.store.Tailed.SizeOf(notice.Name)}, err
	}
	mux.Handle("POST /blobs/uploads/follow", peerrpc.Handler(maxMessageSize, follow))

	stateOf := func(_ context.Context, name string) (store.UploadState, error) {
		return s.store.Uploads.State(name), nil
	}
	mux.Handle("POST /blobs/uploads/state", peerrpc.Handler(maxMessageSize, stateOf))
}

// serveUpload streams an upload in progress, or this node's copy of it, from the requested offset until the upload
// ends.
func (s server) serveUpload(w http.ResponseWriter, r *http.Request) {
	offset, err := strconv.ParseInt(r.URL.Query().Get("offset"), 10, 64)
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}

	file, err := s.store.OpenGrowing(r.PathValue("name"))
	if err != nil {
		http.Error(w, err.Error(), http.StatusNotFound)
		return
	}
	defer func() { _ = file.Close() }()

	// After an error, the response simply ends, and the other node asks again for the rest.
	w.Header().Set("Content-Type", "application/octet-stream")
	_ = s.streamGrowing(r.Context(), w, file, offset)
}

// streamGrowing writes a file to w, starting at offset, and keeps polling for more data until the file stops growing.
func (s server) streamGrowing(ctx context.Context, w http.ResponseWriter, file store.GrowingFile, offset int64) error {
	counted := &countingWriter{ResponseWriter: w, s: s.Sync}
	buf := make([]byte, copyBuffer)

	for {
		size, open := file.Size()
		if offset < size {
			n, err := file.ReadAt(alignedChunk(buf, offset, size), offset)
			if err != nil {
				return err
			}
			if _, err := counted.Write(buf[:n]); err != nil {
				return err
			}

			offset += int64(n)
			continue
		}

		if !open {
			return nil
		}

		if err := http.NewResponseController(w).Flush(); err != nil {
			return err
		}
		if err := wait.Sleep(ctx, growthPause); err != nil {
			return err
		}
	}
}

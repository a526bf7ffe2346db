package blobsync

import (
	"context"
	"errors"
	"io"
	"net/http"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"pier/blobsync/store"
	"pier/internal/model"
)

const (
	// fullInterval is how often this node asks the others whether their disks are full.
	fullInterval = 5 * time.Second
	fullTimeout  = time.Second
	fullAnswer   = "full"
)

// errFewNodes says that a push can't get enough copies.
var errFewNodes = errors.New("too few nodes can be reached and have disk space for a push")

// fullNodes are the other nodes that had no space for blobs when this node last asked them.
type fullNodes struct {
	asked atomic.Int64 // in Unix nanoseconds
	all   sync.Map     // NodeID → whether the disk is full; false: the node didn't answer
}

// count returns how many of the nodes have full disks, and how many didn't answer.
func (f *fullNodes) count(nodes []model.Node) (full, silent int) {
	for _, n := range nodes {
		if isFull, ok := f.all.Load(n.ID); ok && isFull.(bool) {
			full++
		} else if ok {
			silent++
		}
	}
	return full, silent
}

// silentAsDown clears Up in the nodes that didn't answer. Gossip reports a node as alive even if it answers only by
// UDP. If no majority would be left, silentAsDown changes nothing, since this node may be the slow one.
func (f *fullNodes) silentAsDown(nodes []model.Node) []model.Node {
	out, up := slices.Clone(nodes), 0
	for i, n := range out {
		if isFull, ok := f.all.Load(n.ID); ok && !isFull.(bool) {
			out[i].Up = false
		} else if n.Up {
			up++
		}
	}
	if 2*up <= len(nodes) {
		return nodes
	}
	return out
}

// EnsureSpace returns disk.ErrNoSpace if n more bytes don't fit on this node's disk, and ErrNodesFull if the disks of
// at least half of the nodes are full. It asks the other nodes at most once in fullInterval. A node with a full disk
// must refuse manifests too: it needs the rest of its disk for deletions.
func (s *Sync) EnsureSpace(ctx context.Context, n int64) error {
	if err := s.store.Space.Ensure(n); err != nil {
		return err
	}
	nodes := s.peers.Nodes()
	s.refreshFull(ctx, nodes)
	if full, _ := s.full.count(nodes); len(nodes)-full <= len(nodes)/2 && full > 0 {
		return ErrNodesFull
	}
	return nil
}

// refreshFull asks the other nodes whether their disks are full, unless it has done so within fullInterval.
func (s *Sync) refreshFull(ctx context.Context, nodes []model.Node) {
	last, now := s.full.asked.Load(), time.Now()
	if now.Sub(time.Unix(0, last)).Abs() > fullInterval && s.full.asked.CompareAndSwap(last, now.UnixNano()) {
		// Later requests use the answers too, so the questions continue if this client disconnects.
		s.askSpace(context.WithoutCancel(ctx), nodes, func(id model.NodeID, isFull bool, err error) {
			if err == nil && !isFull {
				s.full.all.Delete(id)
			} else {
				s.full.all.Store(id, isFull)
			}
		})
	}
}

// CheckPush returns an error if a push would fail now, such as disk.ErrNoSpace or ErrNodesFull. Unlike EnsureSpace, it
// also counts nodes that can't be reached. Such nodes don't make a push fail at once, since they may recover while it
// waits for copies.
func (s *Sync) CheckPush(ctx context.Context) error {
	if err := s.EnsureSpace(ctx, store.UploadSpace); err != nil {
		return err
	}
	nodes := s.peers.Nodes()
	full, silent := s.full.count(nodes)
	if len(nodes)-full-silent < s.copies(len(nodes), len(s.holders("", nodes))) {
		return errFewNodes
	}
	return nil
}

// askSpace asks the other nodes whether their disks are full, and calls fn for each of them, possibly concurrently.
func (s *Sync) askSpace(ctx context.Context, nodes []model.Node, fn func(id model.NodeID, isFull bool, err error)) {
	ctx, cancel := context.WithTimeout(ctx, fullTimeout)
	defer cancel()
	var asked sync.WaitGroup
	for _, n := range nodes {
		if n.ID == s.peers.ID() {
			continue
		}
		asked.Go(func() {
			resp, err := s.post(ctx, n.ID, "space", nil)
			if err != nil {
				fn(n.ID, false, err)
				return
			}
			defer func() { _ = resp.Body.Close() }()
			answer, err := io.ReadAll(io.LimitReader(resp.Body, int64(len(fullAnswer))))
			fn(n.ID, string(answer) == fullAnswer, err)
		})
	}
	asked.Wait()
}

// UploadNode returns the node that should take an upload: this one, or another one that has space if this disk is full.
func (s *Sync) UploadNode(ctx context.Context) model.NodeID {
	if s.store.Space.Ensure(store.UploadSpace) == nil {
		return s.peers.ID()
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	found := make(chan model.NodeID, 1)
	s.askSpace(ctx, s.peers.Nodes(), func(id model.NodeID, isFull bool, err error) {
		if err == nil && !isFull {
			select {
			case found <- id:
				cancel() // don't wait for nodes that are down
			default:
			}
		}
	})
	select {
	case id := <-found:
		return id
	default:
		return s.peers.ID()
	}
}

func (s server) serveSpace(w http.ResponseWriter, _ *http.Request) {
	if s.store.Space.Ensure(store.UploadSpace) != nil {
		_, _ = io.WriteString(w, fullAnswer)
	}
}

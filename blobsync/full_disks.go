package blobsync

import (
	"cmp"
	"context"
	"errors"
	"io"
	"net/http"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"pier/blobsync/placement"
	"pier/blobsync/store"
	"pier/internal/disk"
	"pier/internal/model"
)

const (
	// fullInterval is how often this node asks the others whether their disks are full.
	fullInterval = 5 * time.Second
	fullTimeout  = time.Second
	fullResponse = "full"
)

// errFewNodes says that a push can't get enough copies.
var errFewNodes = errors.New("too few nodes can be reached and can write to their disks")

// fullNodes caches the other nodes' answers about their disks. A disk that refuses writes counts as full.
type fullNodes struct {
	asked atomic.Int64 // in Unix nanoseconds
	all   sync.Map     // NodeID → whether the disk is full; false: the node didn't answer
}

// split returns those of the nodes that aren't known to be full, and those of them that have answered.
func (f *fullNodes) split(nodes []model.NodeID) (roomy, answering []model.NodeID) {
	for _, id := range nodes {
		if isFull, ok := f.all.Load(id); !ok {
			roomy, answering = append(roomy, id), append(answering, id)
		} else if !isFull.(bool) {
			roomy = append(roomy, id)
		}
	}
	return roomy, answering
}

// silentAsDown returns the layout of the nodes, with Up cleared in those that didn't answer. Gossip reports a node as
// alive even if it answers only by UDP, or has never been heard of. If the other nodes couldn't take a push,
// silentAsDown clears nothing, since this node may be the slow one.
func (c *cluster) silentAsDown(nodes []model.Node) *placement.Layout {
	marked := slices.Clone(nodes)

	var up []model.NodeID
	for i, n := range marked {
		if isFull, ok := c.full.all.Load(n.ID); ok && !isFull.(bool) {
			marked[i].Up = false
		} else if n.Up {
			up = append(up, n.ID)
		}
	}

	if layout := c.layoutOf(marked); layout.Durable(up) {
		return layout
	}

	return c.layoutOf(nodes)
}

// Fault returns an error if one of this node's disks refuses writes (disk.ErrFaulty) or hangs (disk.ErrHangs). It
// doesn't wait.
func (s *Sync) Fault() error {
	blobs, state := s.store.Disk, s.cfg.StateDisk
	return cmp.Or(blobs.Fault(), state.Fault(), blobs.Hang(), state.Hang())
}

// CheckDisks returns an error unless this node's disks can take a push: disk.ErrNoSpace, or an error of Fault. It may
// wait a moment for new probes.
func (s *Sync) CheckDisks(ctx context.Context) error {
	for _, d := range slices.Compact([]*disk.Disk{s.store.Disk, s.cfg.StateDisk}) {
		if err := d.Check(ctx); err != nil {
			return err
		}
	}
	return s.checkDisks()
}

// checkDisks is CheckDisks with the results of the last probes.
func (s *Sync) checkDisks() error {
	return cmp.Or(s.store.Space.Ensure(store.UploadSpace), s.cfg.StateSpace.Ensure(0), s.Fault())
}

// EnsureSpace returns disk.ErrNoSpace if n more bytes of the state don't fit on this node's disk, disk.ErrFaulty if
// that disk refuses writes, and ErrNodesFull or a *FewHoldersError if the nodes can't take the copies that a push waits
// for. It asks the other nodes at most once in fullInterval. A node with a full disk must refuse manifests too: it
// needs the rest of its disk for deletions.
func (s *Sync) EnsureSpace(ctx context.Context, n int64) error {
	if err := cmp.Or(s.cfg.StateSpace.Ensure(n), s.cfg.StateDisk.Fault()); err != nil {
		return err
	}
	layout := s.layout()
	if layout.RefusesPushes() {
		return &FewHoldersError{Nodes: layout.WithCapacity(), Replicas: max(1, layout.Settings().Replicas)}
	}
	s.refreshFull(ctx, layout)
	storing := layout.Storing()
	if roomy, _ := s.full.split(storing); len(roomy) < len(storing) && !layout.Durable(roomy) {
		return ErrNodesFull
	}
	return nil
}

// blockedByFullDisks reports whether this node should leave n bytes of a blob to a substitute. Where there are substitutes, a
// small disk fills up long before the cluster does. Its node must still take pushes, so it keeps a hundredth of the
// disk free beyond the reserve.
func (c *cluster) lacksSpace(layout *placement.Layout, n int64) bool {
	if layout.Settings().Replicas == 0 || len(layout.Storing()) <= layout.Replicas() {
		return false
	}
	usage, _ := c.store.Space.Usage() // zero if the disk can't be measured
	return !c.store.Fits(n + UploadMargin(usage))
}

// UploadMargin returns how many bytes must be free above a disk's reserve for its node to take new blobs in any
// cluster.
func UploadMargin(usage disk.Usage) int64 { return store.UploadSpace + usage.Size/100 }

// LacksRoom reports whether this node leaves new blobs to other nodes, although its disk may take small writes.
func (c *cluster) LacksRoom() bool {
	return c.cfg.Replication().Replicas > 0 && c.lacksSpace(c.layout(), 0)
}

// refreshFull asks the other nodes whether their disks are full, unless it has done so within fullInterval.
func (c *cluster) refreshFull(ctx context.Context, layout *placement.Layout) {
	last, now := c.full.asked.Load(), time.Now()
	if now.Sub(time.Unix(0, last)).Abs() > fullInterval && c.full.asked.CompareAndSwap(last, now.UnixNano()) {
		// Later requests use the answers too, so the questions continue if this client disconnects.
		c.askSpace(context.WithoutCancel(ctx), layout.Storing(), func(id model.NodeID, isFull bool, err error) {
			if err == nil && !isFull {
				c.full.all.Delete(id)
			} else {
				c.full.all.Store(id, isFull)
			}
		})
	}
}

// CheckPush returns an error if a push would fail now, such as disk.ErrNoSpace or ErrNodesFull. Unlike EnsureSpace, it
// also counts nodes that can't be reached. Such nodes don't make a push fail at once, since they may recover while it
// waits for copies.
func (s *Sync) CheckPush(ctx context.Context) error {
	if err := s.checkDisks(); err != nil {
		return err
	}
	if err := s.EnsureSpace(ctx, 0); err != nil {
		return err
	}
	layout := s.layout()
	if _, answering := s.full.split(layout.Storing()); !layout.Durable(answering) {
		return errFewNodes
	}
	return nil
}

// askSpace asks the other nodes whether their disks are full, and calls fn for each of them, possibly concurrently.
func (c *cluster) askSpace(
	ctx context.Context, nodes []model.NodeID, fn func(id model.NodeID, isFull bool, err error),
) {
	ctx, cancel := context.WithTimeout(ctx, fullTimeout)
	defer cancel()
	var asked sync.WaitGroup
	for _, id := range without(nodes, []model.NodeID{c.peers.ID()}) {
		asked.Go(func() {
			resp, err := c.post(ctx, id, "space", nil)
			if err != nil {
				fn(id, false, err)
				return
			}
			defer func() { _ = resp.Body.Close() }()
			answer, err := io.ReadAll(io.LimitReader(resp.Body, int64(len(fullResponse))))
			fn(id, string(answer) == fullResponse, err)
		})
	}
	asked.Wait()
}

// OtherUploadNode returns the first other node that reports room for an upload, or "" if there is none.
func (s *Sync) OtherUploadNode(ctx context.Context) model.NodeID {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	found := make(chan model.NodeID, 1)
	s.askSpace(ctx, s.layout().Storing(), func(id model.NodeID, isFull bool, err error) {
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
		return ""
	}
}

// serveSpace answers fullResponse if a disk of this node is full or refuses writes. If a disk hangs, it answers 503. The
// asking node then treats this node as unreachable and not as full, so its pushes wait instead of failing.
func (s server) serveSpace(w http.ResponseWriter, _ *http.Request) {
	if err := s.checkDisks(); errors.Is(err, disk.ErrHangs) {
		http.Error(w, err.Error(), http.StatusServiceUnavailable)
	} else if err != nil || s.LacksRoom() {
		_, _ = io.WriteString(w, fullResponse)
	}
}

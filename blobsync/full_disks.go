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
	"pier/internal/peerrpc"
	"pier/internal/timing"
)

const (
	// fullInterval is how long the results of a poll of the other nodes' disks stay valid, and fullTimeout is how long a
	// poll waits for their responses.
	fullInterval = 5 * time.Second
	fullTimeout  = time.Second

	// fullBytes is how many bytes pushes may add to the state before the results of a poll expire early. Large
	// manifests could otherwise use up the other nodes' reserves within one fullInterval.
	fullBytes = 1 << 20

	// fullResponse is the text with which a node reports that its disk is full or refuses writes.
	fullResponse = "full"
)

// errFewNodes reports that a push can't get enough replicas.
var errFewNodes = errors.New("too few nodes are reachable and able to store blobs")

// fullNodes caches what the other nodes have reported about their disks. A disk that refuses writes counts as full.
type fullNodes struct {
	// asked is the time of the last poll, in Unix nanoseconds.
	asked atomic.Int64
	// added is how many bytes pushes have asked to add to the state since the last poll.
	added atomic.Int64
	// all maps a node's ID to true if its disk is full, and to false if the node didn't respond. A node that has
	// reported free space has no entry.
	all sync.Map
}

// split filters nodes by the results of the last poll. notFull omits the nodes whose disks are full, and writable also
// omits the nodes that didn't respond.
func (f *fullNodes) split(nodes []model.NodeID) (notFull, writable []model.NodeID) {
	for _, id := range nodes {
		isFull, hasProblem := f.all.Load(id)
		switch {
		case !hasProblem:
			notFull = append(notFull, id)
			writable = append(writable, id)
		case !isFull.(bool):
			notFull = append(notFull, id)
		}
	}

	return notFull, writable
}

// Fault returns disk.ErrFaulty if one of this node's disks refuses writes, disk.ErrHangs if one hangs, and nil
// otherwise. It uses the results of the last probes, and never blocks.
func (s *Sync) Fault() error {
	// Ask both disks even if the first has failed, because asking also schedules a disk's next probe.
	blobFault := s.store.Disk.Fault()
	stateFault := s.cfg.StateDisk.Fault()
	blobHang := s.store.Disk.Hang()
	stateHang := s.cfg.StateDisk.Hang()

	return cmp.Or(blobFault, stateFault, blobHang, stateHang)
}

// CheckDisks returns nil if this node's disks can accept a push, and otherwise disk.ErrNoSpace, disk.ErrFaulty or
// disk.ErrHangs. If a disk hasn't been probed recently, CheckDisks waits briefly for a new probe.
func (s *Sync) CheckDisks(ctx context.Context) error {
	disks := slices.Compact([]*disk.Disk{s.store.Disk, s.cfg.StateDisk})
	for _, d := range disks {
		if err := d.Check(ctx); err != nil {
			return err
		}
	}

	return s.checkDisks()
}

// ExamineDisks gives this node's disks a full probe, and waits briefly for it. CheckDisks returns the result.
func (s *Sync) ExamineDisks(ctx context.Context) {
	for _, d := range slices.Compact([]*disk.Disk{s.store.Disk, s.cfg.StateDisk}) {
		d.Examine(ctx)
	}
}

// checkDisks is like CheckDisks, but doesn't wait for new probes.
func (s *Sync) checkDisks() error {
	// All checks run even if the first fails, because they also reclaim space and schedule probes.
	blobSpace := s.store.Space.Ensure(store.UploadSpace)
	stateSpace := s.cfg.StateSpace.Ensure(0)
	fault := s.Fault()

	return cmp.Or(blobSpace, stateSpace, fault)
}

// EnsureSpace checks that the cluster has space for a push that adds n bytes to the replicated state. A node with a
// full disk must refuse even a manifest, because it needs its remaining space to record deletions.
//
// EnsureSpace returns disk.ErrNoSpace if the bytes don't fit on this node's disk, and disk.ErrFaulty if that disk
// refuses writes. If the nodes can't store enough replicas, it returns ErrNodesFull or a *FewHoldersError. It polls the
// other nodes if the last poll was more than five seconds or 1 MiB of pushes ago, and before it refuses.
func (s *Sync) EnsureSpace(ctx context.Context, n int64) error {
	return s.awaitSpace(ctx, func() error { return s.checkSpace(ctx, n) })
}

// checkSpace is like EnsureSpace, but doesn't wait for blobs to move to the bucket.
func (s *Sync) checkSpace(ctx context.Context, n int64) error {
	// Fault is called on a full disk too, because it schedules the disk's next probe.
	spaceErr := s.cfg.StateSpace.Ensure(n)
	faultErr := s.cfg.StateDisk.Fault()
	if err := cmp.Or(spaceErr, faultErr); err != nil {
		return err
	}

	layout := s.layout()
	if layout.RefusesPushes() {
		return &FewHoldersError{Nodes: layout.WithCapacity(), Replicas: max(1, layout.Settings().Replicas)}
	}

	defer timing.Track(ctx, timing.Replicas)()

	s.full.added.Add(n)
	s.refreshFull(ctx, layout)
	if !s.full.preventsPushes(layout) {
		return nil
	}

	// Never refuse a push by an old poll. While another request is polling, the cached results can be of any age.
	s.pollFull(ctx, layout)
	if s.full.preventsPushes(layout) {
		return ErrNodesFull
	}

	return nil
}

// preventsPushes reports whether so many disks were full at the last poll that a push can't get enough replicas.
func (f *fullNodes) preventsPushes(layout *placement.Layout) bool {
	storing := layout.Storing()
	notFull, _ := f.split(storing)

	anyFull := len(notFull) < len(storing)
	return anyFull && !layout.Durable(notFull)
}

// lacksSpace reports whether this node should let another node store n bytes of blobs in its place.
//
// In a cluster with more storage nodes than replicas, a small disk fills up long before the cluster does. Its node must
// still accept pushes, so it stops taking blobs while it has UploadMargin left.
func (c *cluster) lacksSpace(layout *placement.Layout, n int64) bool {
	hasSpareNodes := layout.Settings().Replicas != 0 && len(layout.Storing()) > layout.Replicas()
	if !hasSpareNodes {
		return false
	}

	usage, _ := c.store.Space.Usage() // The usage is zero if the disk can't be measured.
	return !c.store.Fits(n + UploadMargin(usage))
}

// UploadMargin returns the free space in bytes, beyond the disk's reserve, below which a node may stop taking new
// blobs. The margin is the space needed to start one upload, plus 1% of the disk.
func UploadMargin(usage disk.Usage) int64 { return store.UploadSpace + usage.Size/100 }

// LowOnSpace reports whether this node is so low on free space that it leaves new blobs to other nodes. Its disk may
// still accept small writes.
func (c *cluster) LowOnSpace() bool {
	return c.cfg.Replication().Replicas > 0 && c.lacksSpace(c.layout(), 0)
}

// refreshFull asks the other nodes whether their disks are full, unless the last poll's results are still valid.
func (c *cluster) refreshFull(ctx context.Context, layout *placement.Layout) {
	if c.full.claimPoll() {
		c.pollFull(ctx, layout)
	}
}

// PollSpaceEarly starts the poll that EnsureSpace would make, if one is due, and doesn't wait for it. Call it when an
// upload begins, so that the blob's link needn't wait for a round trip.
func (s *Sync) PollSpaceEarly(ctx context.Context) {
	if s.full.claimPoll() {
		s.askSpace(context.WithoutCancel(ctx), s.layout())
	}
}

// claimPoll reports whether the last poll's results have expired, in which case the caller must poll again.
func (f *fullNodes) claimPoll() bool {
	lastPoll := f.asked.Load()
	now := time.Now()
	isRecent := now.Sub(time.Unix(0, lastPoll)).Abs() <= fullInterval
	if isRecent && f.added.Load() < fullBytes {
		return false
	}

	// Among concurrent callers, only one polls.
	if !f.asked.CompareAndSwap(lastPoll, now.UnixNano()) {
		return false
	}

	f.added.Store(0)
	return true
}

// pollFull asks the other nodes whether their disks are full, and caches the results. It returns as soon as enough
// nodes for a push have reported free space. The remaining results are cached when they arrive.
func (c *cluster) pollFull(ctx context.Context, layout *placement.Layout) {
	// Later requests use the results too, so the poll must continue even if this client disconnects.
	responses := c.askSpace(context.WithoutCancel(ctx), layout)

	var withSpace []model.NodeID
	if c.store.Space.Check(store.UploadSpace) == nil {
		withSpace = append(withSpace, c.peers.ID())
	}

	for !layout.Durable(withSpace) {
		id, more := <-responses
		if !more {
			return
		}
		withSpace = append(withSpace, id)
	}
}

// CheckPush predicts whether a push would fail now, and returns the reason, such as disk.ErrNoSpace or ErrNodesFull.
//
// Unlike EnsureSpace, CheckPush also fails if too many nodes are unreachable. A real push isn't refused for that
// reason, because the nodes may recover while it waits for replicas.
func (s *Sync) CheckPush(ctx context.Context) error {
	if err := s.checkDisks(); err != nil {
		return err
	}
	if err := s.checkSpace(ctx, 0); err != nil {
		return err
	}

	layout := s.layout()
	_, writable := s.full.split(layout.Storing())
	if !layout.Durable(writable) {
		return errFewNodes
	}

	return nil
}

// askSpace asks the other storage nodes whether their disks are full, and caches the results. The channel delivers the
// nodes that have free space as they respond, and is closed after the last result. The caller needn't drain it.
func (c *cluster) askSpace(ctx context.Context, layout *placement.Layout) <-chan model.NodeID {
	others := without(layout.Storing(), []model.NodeID{c.peers.ID()})
	withSpace := make(chan model.NodeID, len(others))

	go func() {
		defer close(withSpace)

		ctx, cancel := context.WithTimeout(ctx, fullTimeout)
		defer cancel()

		peerrpc.Each(others, func(_ int, id model.NodeID) {
			if isFull, err := c.askIsFull(ctx, id); isFull || err != nil {
				c.full.all.Store(id, isFull)
				return
			}

			c.full.all.Delete(id)
			withSpace <- id
		})
	}()

	return withSpace
}

func (c *cluster) askIsFull(ctx context.Context, id model.NodeID) (bool, error) {
	var body []byte
	err := c.rpc().Call(ctx, id, "space", nil, &body)
	return string(body) == fullResponse, err
}

// OtherUploadNode finds another storage node that has free space for an upload. It returns the first such node to
// respond, or "" if none responds within a second.
func (s *Sync) OtherUploadNode(ctx context.Context) model.NodeID {
	return <-s.askSpace(context.WithoutCancel(ctx), s.layout())
}

// serveSpace responds with fullResponse if one of this node's disks is full or refuses writes, and with an empty body
// if the node can store blobs.
func (s server) serveSpace(w http.ResponseWriter, _ *http.Request) {
	err := s.checkDisks()

	// A node whose disk hangs should count as unreachable rather than full, so that pushes wait instead of failing.
	if errors.Is(err, disk.ErrHangs) {
		http.Error(w, err.Error(), http.StatusServiceUnavailable)
		return
	}

	if err != nil || s.LowOnSpace() {
		_, _ = io.WriteString(w, fullResponse)
	}
}

package cluster

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"slices"
	"time"

	"pier/internal/disk"
	"pier/internal/model"
	"pier/internal/wait"
)

// deadDiskSeconds is how many seconds a disk may end no write before its node stops. Raft keeps a connection for each message
// that it can't answer, so the node can't wait for ever.
const deadDiskSeconds = 60

// diskWatch ends this node's leadership if its disk is full, hangs or refuses writes. Such a leader blocks every
// change. Raft alone would keep it, since heartbeats need no disk (hashicorp/raft v1.7.3, issue 503).
type diskWatch struct {
	*node
	members       *membership
	stalled       time.Duration // at the last check
	stalledChecks int           // checks in a row that found the same stall; a pause of the process counts as one

	warned   string // the last message about a hang
	warnedAt time.Time
}

func (w *diskWatch) register(mux *http.ServeMux) {
	handle(mux, "take-over", func(_ context.Context, from model.NodeID, _ struct{}) (struct{}, error) {
		if leader, _ := w.raft.Leader(); leader == from && w.Voting() {
			w.raft.Transport.ElectNow()
		}
		return struct{}{}, nil
	})
}

func (w *diskWatch) run(ctx context.Context) error {
	wait.Every(ctx, time.Second, func() {
		load := w.cfg.Disk.Load()
		if w.stalledChecks++; load.Stalled <= w.stalled {
			w.stalledChecks = 0
		}
		w.stalled = load.Stalled
		switch {
		case w.cfg.Disk.Failure() != nil:
			if w.raft.Leading() { // the log refuses the entry, so Raft steps down
				_ = w.raft.Await(ctx, w.raft.Barrier(time.Second))
			}
		case load.Waiting >= disk.HangTime:
			w.handleHang(ctx)
		case w.state.WaitsForSpace() && w.raft.Leading():
			w.yieldWithoutSpace(ctx)
		}
	})
	return nil
}

// handleHang makes another node lead, and ends this node if no write ends any more. It does neither unless the other
// voters can go on without this node: their disks may be just as slow.
func (w *diskWatch) handleHang(ctx context.Context) {
	hang := w.cfg.Disk.Hang()
	others, voters := w.otherWriters(ctx)
	switch {
	case hang == nil:
	case 2*len(others) <= voters:
		w.warn("the disk hangs; pushes wait until it answers", hang)
	case w.raft.Leading():
		w.warn("the disk hangs, so another node has to lead", hang)
		asking, cancel := context.WithTimeout(ctx, time.Second)
		defer cancel()
		_ = w.peers.call(asking, others[0], "take-over", struct{}{}, nil) // the next check tries again
	case w.stalledChecks >= deadDiskSeconds && w.stalled >= deadDiskSeconds*time.Second:
		w.cfg.Fatal(fmt.Errorf("%w, and no other write ends either; %s", hang, disk.Remedy(hang)))
	default:
		w.warn("the disk hangs; the other nodes go on without this one", hang)
	}
}

// warn logs a message once for each hang.
func (w *diskWatch) warn(message string, hang error) {
	began := time.Now().Add(-w.cfg.Disk.Load().Waiting)
	if message != w.warned || began.After(w.warnedAt) {
		w.warned, w.warnedAt = message, time.Now()
		w.cfg.Logger.Warn(message, "err", hang)
	}
}

// yieldWithoutSpace transfers leadership to a node with free disk space. A leader that can't apply entries blocks every
// change in the cluster.
func (w *diskWatch) yieldWithoutSpace(ctx context.Context) {
	if others, _ := w.otherWriters(ctx); len(others) > 0 {
		err := w.members.transferHere(ctx, others[0])
		w.cfg.Logger.Warn("the disk is full; transferring leadership", "peer", others[0], "err", err)
	}
}

// otherWriters returns the other voters that are up to date and can write. The most suitable leader comes first: one
// with the longest log among those with the lowest rank. It also returns the number of all voters.
func (n *node) otherWriters(ctx context.Context) (others []model.NodeID, voters int) {
	reports, voters := n.voterReports(ctx)
	for id, r := range reports {
		if id != n.id && r.caughtUp(n.raft.CommitIndex()) && !r.WaitsForSpace && !r.DiskHangs {
			others = append(others, id)
		}
	}
	slices.SortFunc(others, func(a, b model.NodeID) int {
		x, y := reports[a], reports[b]
		return cmp.Or(cmp.Compare(x.Traits.rank(), y.Traits.rank()), cmp.Compare(y.LastIndex, x.LastIndex))
	})
	return others, voters
}

// voterReports returns the reports of the voters that answer within a second, and the number of all voters.
func (n *node) voterReports(ctx context.Context) (reports map[model.NodeID]report, voters int) {
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	ids := votersOf(n.raft.Servers())
	all, errs := make([]report, len(ids)), make([]error, len(ids))
	parallel(ids, func(i int, id model.NodeID) { all[i], errs[i] = n.report(ctx, id) })
	reports = make(map[model.NodeID]report)
	for i, id := range ids {
		if errs[i] == nil {
			reports[id] = all[i]
		}
	}
	return reports, len(ids)
}

// hasDiskTrouble reports whether this node's disk is slow or has failed.
func (n *node) hasDiskTrouble() bool { return n.cfg.Disk.Load().Slow || n.cfg.Disk.Failure() != nil }

// slowDisksError explains why a majority that can be reached doesn't answer a read.
type slowDisksError struct {
	leader model.NodeID // another voter that says that it leads, or ""
}

func (slowDisksError) Error() string { return "a slow disk delays the cluster" }

// checkSlowDisks returns a slowDisksError if a majority of the voters answers and can write, and this node or a voter
// has a slow disk. The cluster is then late, not cut.
func (n *node) checkSlowDisks() error {
	reports, voters := n.voterReports(context.Background())
	writers, slow := 0, n.hasDiskTrouble()
	var leader model.NodeID
	for id, r := range reports {
		if r.Leads && id != n.id && !r.DiskHangs {
			leader = id
		}
		if r.Member && !r.WaitsForSpace {
			writers, slow = writers+1, slow || r.DiskSlow
		}
	}
	if slow && 2*writers > voters {
		return slowDisksError{leader}
	}
	return nil
}

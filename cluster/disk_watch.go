package cluster

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"pier/internal/disk"
	"pier/internal/model"
	"pier/internal/peerrpc"
	"pier/internal/wait"
)

// deadDiskSeconds is how long a disk may go without completing any write before the node exits. The node can't wait
// forever, because Raft holds on to a connection for every message that it can't answer.
const deadDiskSeconds = 60

// diskWatch makes this node give up leadership if its disk rejects writes, and stops the node if its disk is dead. A
// halted state counts as a disk that rejects writes. The handover deals with a leader whose disk is full or slow.
type diskWatch struct {
	node *node

	// stalled is how long the disk had gone without completing a write at the last check.
	stalled time.Duration
	// stalledChecks counts the consecutive checks that found the disk still stalled. Unlike the elapsed time, it grows by
	// only one if the whole process is suspended for a while.
	stalledChecks int

	warned   string // the last warning that was logged about a hanging disk
	warnedAt time.Time
}

// run checks the disk once a second until ctx is canceled.
func (w *diskWatch) run(ctx context.Context) error {
	wait.Every(ctx, time.Second, func() {
		load := w.node.cfg.Disk.Load()
		if load.Stalled > w.stalled {
			w.stalledChecks++
		} else {
			w.stalledChecks = 0
		}
		w.stalled = load.Stalled

		switch {
		case w.node.raft.Log.Failed():
			if w.node.raft.Leading() {
				// Writing the barrier to the log fails, which makes Raft step down.
				_ = w.node.raft.Await(ctx, w.node.raft.Barrier(time.Second))
			}
		case load.Waiting >= disk.HangTime:
			w.handleHang(ctx)
		}
	})

	return nil
}

// handleHang warns about a hanging disk, and stops this node if the disk no longer completes any writes. The other
// voters' disks may be just as slow, so the node stops only if those voters can carry on without it.
func (w *diskWatch) handleHang(ctx context.Context) {
	hang := w.node.cfg.Disk.Hang()
	writers, voters := w.node.otherWriters(ctx)
	if hang == nil {
		return
	}

	othersHaveMajority := 2*len(writers) > voters
	diskIsDead := w.stalledChecks >= deadDiskSeconds && w.stalled >= deadDiskSeconds*time.Second

	switch {
	case !othersHaveMajority:
		w.warn("the disk hangs; pushes are blocked until it responds", hang)
	case diskIsDead:
		w.node.cfg.Fatal(fmt.Errorf("%w, and the disk has not completed any other write either; %s", hang, disk.Remedy(hang)))
	default:
		w.warn("the disk hangs; the other nodes go on without this one", hang)
	}
}

// warn logs a warning about a hanging disk, unless it would repeat the last warning about the same hang.
func (w *diskWatch) warn(message string, hang error) {
	hangBegan := time.Now().Add(-w.node.cfg.Disk.Load().Waiting)
	if message == w.warned && !hangBegan.After(w.warnedAt) {
		return
	}

	w.warned = message
	w.warnedAt = time.Now()
	w.node.cfg.Logger.Warn(message, "err", hang)
}

// otherWriters returns the other voters that are up to date and can write to their disks, along with the total number
// of voters. The best candidate for leadership comes first: the list is sorted by Traits.Rank, then by the longest log.
func (n *node) otherWriters(ctx context.Context) (writers []model.NodeID, voters int) {
	reports, voters := n.voterReports(ctx)
	for id, r := range reports {
		if id != n.id && r.canLead(n.raft.CommitIndex()) {
			writers = append(writers, id)
		}
	}

	slices.SortFunc(writers, func(a, b model.NodeID) int {
		return cmp.Or(
			cmp.Compare(reports[a].Traits.Rank(), reports[b].Traits.Rank()),
			cmp.Compare(reports[b].LastIndex, reports[a].LastIndex),
		)
	})
	return writers, voters
}

// voterReports returns the status reports of the voters that respond within a second, and the total number of voters.
func (n *node) voterReports(ctx context.Context) (reports map[model.NodeID]report, voters int) {
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()

	ids := votersOf(n.raft.Servers())
	return collectReports(ctx, ids, n.report), len(ids)
}

// reportFunc gets a member's report.
type reportFunc func(context.Context, model.NodeID) (report, error)

// collectReports asks members in parallel, and returns the reports of those that respond.
func collectReports(ctx context.Context, ids []model.NodeID, ask reportFunc) map[model.NodeID]report {
	return peerrpc.AskAll(ctx, ids, func(id model.NodeID) (report, error) { return ask(ctx, id) })
}

// hasDiskTrouble reports whether this node's disk is slow or has failed.
func (n *node) hasDiskTrouble() bool {
	return n.cfg.Disk.Load().Slow || n.cfg.Disk.Failure() != nil
}

// slowDisksError means that a read failed because of slow disks, although a majority of the voters is reachable.
type slowDisksError struct {
	leader model.NodeID // another voter that claims to be the leader, or ""
}

func (slowDisksError) Error() string { return "a slow disk delays the cluster" }

// checkSlowDisks tells a slow cluster from a partitioned one. It returns a slowDisksError if a majority of the voters
// respond and can write, but this node or one of those voters has a slow disk.
func (n *node) checkSlowDisks() error {
	reports, voters := n.voterReports(context.Background())

	var leader model.NodeID
	writers := 0
	anySlow := n.hasDiskTrouble()
	for id, r := range reports {
		if r.Leads && id != n.id && !r.DiskHangs {
			leader = id
		}
		if r.Member && !r.WaitsForSpace {
			writers++
			anySlow = anySlow || r.DiskSlow
		}
	}

	if anySlow && 2*writers > voters {
		return slowDisksError{leader}
	}

	return nil
}

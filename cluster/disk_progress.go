package cluster

import (
	"fmt"
	"time"
)

// Old copies of the state and the Raft log agree with each other, and a copy that overwrites a file keeps the file's
// ID. Only the identity file can then tell that entries are missing, so it records how far the state has come.
//
// No crash can leave both databases behind that record. The state may lose its unflushed changes, but it applies only
// committed entries that the log has flushed, and the log keeps those until the state or a snapshot has them on disk.

// progressInterval is the least time between two regular records of the progress, in Raft timeouts.
const progressInterval = 20

// progressRecorder decides when a running node records its progress.
type progressRecorder struct {
	node *node

	savedAt    time.Time
	savedIndex uint64 // the end of the log at that time
	savedBoot  bool   // whether the record includes the entry of this boot
}

// recordIfDue records the progress regularly while the log grows, which also gives the identity file a new fileID. It
// doesn't wait once the state has applied this boot, because that record exposes every copy from before this start.
func (p *progressRecorder) recordIfDue() {
	n := p.node
	lastIndex := n.raft.LastIndex()

	hasAdvanced := lastIndex != p.savedIndex || n.state.AppliedIndex() != n.identity.get().Applied
	isOverdue := time.Since(p.savedAt) > progressInterval*n.cfg.RaftTimeout
	hasNewBoot := !p.savedBoot && n.hasAppliedBoot()

	if hasNewBoot || (hasAdvanced && isOverdue) {
		p.savedAt = time.Now()
		p.savedIndex = lastIndex
		p.savedBoot = p.savedBoot || hasNewBoot
		n.recordProgress()
	}
}

// recordProgress replaces the identity file with one that has the state's applied index. A rewound or damaged state
// leaves the old index in place. If the file can't be written, the record merely lags.
func (n *node) recordProgress() {
	isCurrent := !n.IsReplaying() && n.state.Damage() == nil
	applied := n.state.AppliedIndex()

	_ = n.identity.update(func(id *identity) {
		if isCurrent {
			id.Applied = applied
			id.ReplayTo = 0
		}
	})
}

// isRolledBack reports during the start whether both the state and the log end before the recorded index.
func (n *node) isRolledBack(id identity) bool {
	_, logEnd, err := n.raft.Log.Span()
	return err == nil && max(logEnd, n.state.AppliedIndex()) < id.Applied
}

// checkOnlyVoter handles a node whose databases were rolled back, and show it as the only voter. Such a node has nobody
// to ask, and would elect itself. If its identity lists other members, those may have the missing changes, so
// checkOnlyVoter returns an error. A node that is alone has nothing to wait for, and only reports the loss.
func (n *node) checkOnlyVoter(id identity) error {
	if !n.isOnlyVoter() || !n.isRolledBack(id) {
		return nil
	}

	if len(id.Members) > 1 {
		return fmt.Errorf("this node can't lead the other members, because %s; put the newer files back, or %s "+
			"on the node with the newest data", faultRolledBack, RepairAdvice)
	}

	n.cfg.Logger.Error("this node has lost its latest changes, because "+faultRolledBack,
		"applied", n.state.AppliedIndex(), "recorded", id.Applied)
	return nil
}

package cluster

import (
	"fmt"

	"pier/cluster/raftlog"
)

// checkLog examines the Raft log at startup, and records its fileID in id. If the log was replaced by a different file
// or has lost entries, the disk is outdated, and fault gives the reason. checkLog returns an error if the node can't
// start at all, such as ErrStateLost if there is a gap between the state and the log.
func (n *node) checkLog(id *identity, path string) (fault string, err error) {
	file, err := fileID(path)
	if err != nil {
		return "", fmt.Errorf("read the inode of the raft log: %w", err)
	}

	start, end, err := n.raft.Log.Span()
	if err != nil {
		return "", err
	}

	// Raft panics at a gap after its snapshot (hashicorp/raft v1.7.3, NewRaft). A state that has lost its configuration
	// is no snapshot, although it still has an applied index.
	applied, _ := n.raft.Durable()
	lostBoth := id.wasMember() && applied == 0 && end == 0
	if applied < start || lostBoth {
		return "", ErrStateLost
	}

	damage := n.raft.Log.Damage()
	if damage != nil {
		n.cfg.Logger.Warn("the raft log has lost its last changes; check the disk", "err", damage)
	}
	if n.raft.Log.Torn() {
		n.cfg.Logger.Warn("dropped the last record of the raft log, which a power cut has probably torn; "+
			"if there was no power cut, check the disk", "file", path+raftlog.JournalSuffix)
	}

	if n.cfg.StateRepaired {
		if err := n.raft.Log.AdoptState(); err != nil {
			return "", err
		}
	}

	complete, err := n.raft.Log.CheckComplete()
	if err != nil {
		return "", err
	}

	firstStart := id.Log == ""
	logReplaced := !firstStart && !sameFile(id.Log, file)
	id.Log = file

	switch {
	case id.copied || logReplaced:
		return faultCopied, nil
	case firstStart:
		return "", nil
	case damage != nil:
		return faultDamaged, nil
	case !complete:
		return faultIncomplete, nil
	case n.isRolledBack(*id):
		return faultRolledBack, nil
	default:
		return "", nil
	}
}

// recoveredAlone reports whether this node was recovered and is still the only member. Such a node stays in
// phaseRecovered even if its disk is outdated: it has no other voter to ask, and must keep checking for a second
// cluster at every start.
func (n *node) recoveredAlone(id identity) bool {
	return id.Phase == phaseRecovered && len(n.raft.Servers()) == 1
}

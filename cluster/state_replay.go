package cluster

// A node whose state file is missing or is an old copy replays its log, and so passes through permissions that were
// revoked long ago. The state can't tell that it is old, so the identity file remembers how far it had come.

// detectRewoundState finds out during the start whether the state has lost entries. If so, it raises id.ReplayTo to
// lastIndex, the end of the log, so that a restart in the middle of the replay comes to the same result.
func (n *node) detectRewoundState(id *identity, lastIndex uint64) {
	if n.state.Damage() != nil {
		return // A damaged state is replaced instead.
	}

	applied := n.state.AppliedIndex()
	n.rewound = applied == 0 || applied < max(id.Applied, id.ReplayTo)
	if n.rewound {
		id.ReplayTo = max(id.ReplayTo, lastIndex)
	}
}

// IsReplaying reports whether this node started with an empty or rewound state, and hasn't caught up with a leader
// since. Such a node must not authorize any request.
func (n *node) IsReplaying() bool {
	return n.rewound && !n.hasAppliedBoot()
}

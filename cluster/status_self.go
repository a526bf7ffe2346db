package cluster

import (
	"errors"
	"slices"
	"time"

	"github.com/hashicorp/raft"

	"pier/cluster/health"
	"pier/internal/model"
)

// DiskFailure returns the error with which the disk rejected a write to the Raft log or the state. It returns nil if no
// such write has failed.
func (n *node) DiskFailure() error { return n.cfg.Disk.Failure() }

// Alone reports whether this node has been without a leader for longer than an election takes, which suggests that it
// can't reach a majority.
func (n *node) Alone() bool {
	return n.raft.Leaderless() > max(3*n.cfg.RaftTimeout, 2*time.Second)
}

// CheckRejoined returns nil once this node is fully back in service after a start: it has caught up with the leader
// and, if it is meant to be a voter, it votes. Otherwise the error says what the node is still waiting for.
// CheckRejoined doesn't contact other nodes.
func (n *node) CheckRejoined() error {
	if !n.IsReady() || !n.hasAppliedBoot() {
		return errors.New("this node has not caught up with a leader yet")
	}

	if n.hasPredecessor() {
		return errors.New("the leader has not yet retired the member that this node replaces")
	}

	members := n.expectedObservations()
	shouldVote := health.VotersAfterPromotions(members, n.cfg.MaxVoters)[n.id]
	if !shouldVote {
		return nil
	}

	isVoter := slices.ContainsFunc(members, func(m health.Observation) bool { return m.Self && m.Voter })
	if !isVoter {
		return errors.New("the leader has not made this node a voter yet")
	}

	if reason := n.NotVoting(); reason != "" {
		return errors.New("this node does not vote yet: " + reason)
	}

	return nil
}

// hasPredecessor reports whether a member that this node replaces is still waiting to be retired.
func (n *node) hasPredecessor() bool {
	return health.HasPredecessor(n.expectedObservations(), n.id, n.advertise)
}

// expectedObservations predicts how the leader will see the members once health.VoterDelay has passed and the live
// members have caught up. It uses only local information.
func (n *node) expectedObservations() []health.Observation {
	records := make(map[model.NodeID]model.Node)
	for _, record := range n.Nodes() {
		records[record.ID] = record
	}

	servers, _ := n.raft.Committed()
	members := make([]health.Observation, len(servers))
	for i, server := range servers {
		m := n.observeServer(server)
		record := records[m.ID]

		m.AddRecord(record)
		m.Alive = record.Up
		m.CaughtUp = record.Up
		if !record.Up {
			m.DeadFor = health.VoterDelay
		}

		members[i] = m
	}

	return members
}

// observeServer returns what the Raft configuration says about a member.
func (n *node) observeServer(server raft.Server) health.Observation {
	id := model.NodeID(server.ID)
	return health.Observation{
		ID:      id,
		Self:    id == n.id,
		Voter:   server.Suffrage == raft.Voter,
		Address: string(server.Address),
	}
}

package health

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"pier/blobsync/placement"
	"pier/internal/model"
	"pier/internal/peerstats"
)

// Status describes the cluster as seen from one node, including what the other members report about themselves.
type Status struct {
	ClusterID string
	Name      string // the name of the node that collected the status
	Leader    model.NodeID
	Term      uint64
	Quorum    bool // whether this node can reach a working majority of the voters
	Lagging   bool // whether other nodes have applied changes that this node currently can't get

	// RefusesPulls is true if this node can neither prove that its tags are current, nor relay its requests, and isn't
	// allowed to serve a stale state.
	RefusesPulls bool

	// Settings are the replication settings in effect. Unless SettingsDecided is true, they come from this node's flags.
	Settings        model.Replication
	SettingsDecided bool
	Nodes           []NodeStatus
	// Census lists the blobs whose replicas aren't where Layout places them.
	Census placement.Census

	// Summarize derives the remaining fields.
	Healthy  bool
	Problems []string // why the cluster isn't healthy, and any misplaced virtual IP address, as sentences
	Outlook

	ignoresStalls bool // see IgnoringStalls
}

// Member describes a node in the Raft configuration, and whether gossip considers it alive. If the node hasn't recorded
// its start yet, ID and Cluster are the only fields of model.Node that are sure to be set.
type Member struct {
	model.Node
	Role  string // "leader", "voter" or "nonvoter"
	State string // "alive", "suspect", "dead" or "left"
	Self  bool   // whether the member is this node
}

// label returns the member's name for use in messages, or its ID if the name is unknown.
func (m Member) label() string { return cmp.Or(m.Name, string(m.ID)) }

// HasDutiesOf reports whether m and other describe the same node, and agree on everything that affects voting and the
// placement of blobs.
func (m Member) HasDutiesOf(other Member) bool {
	sameShare := m.Zone == other.Zone && m.Capacity == other.Capacity
	sameMarks := m.Away == other.Away && m.Draining == other.Draining
	return m.ID == other.ID && m.Votes == other.Votes && sameShare && sameMarks
}

// NodeStatus describes one member. The fields that the member reports itself, including Version, are empty if it didn't
// respond.
type NodeStatus struct {
	Member
	Stats
	AppliedIndex uint64
	Started      time.Time

	// Answers is true if the member responded to the status request.
	Answers bool
	// Fit is true if the member responded, is ready, and is allowed to vote.
	Fit bool
	// Stuck is true for a voter that doesn't accept new entries, and for a stalled leader.
	Stuck bool
	// LogStalled is true for a leader that has been unable to commit for so long that pushes fail.
	LogStalled bool
	// Stopping is true for a member that only waits for its transfers before it stops.
	Stopping bool
	SlowDisk bool
	// ServesStale is true if the member answers clients without a quorum.
	ServesStale bool
	// Leaderless is true if the member has been without a leader for longer than an election takes.
	Leaderless bool
	// NotVoting explains why a voter currently takes no part in elections. It is empty otherwise.
	NotVoting string

	// Links describes the member's connections to other members.
	Links map[model.NodeID]peerstats.Link
	// Waits says what each drain, leave or removal that runs on this member is waiting for, keyed by the departing node.
	Waits map[model.NodeID]string
}

// Layout returns the placement of blobs on the current members.
func (s Status) Layout() *placement.Layout {
	nodes := make([]model.Node, len(s.Nodes))
	for i, n := range s.Nodes {
		nodes[i] = n.Node
	}

	return placement.New(nodes, s.Settings)
}

// Backlogs returns, for each node that responded, how many blobs it still has to fetch.
func (s Status) Backlogs() map[model.NodeID]model.Backlog {
	backlogs := make(map[model.NodeID]model.Backlog)
	for _, n := range s.Nodes {
		if n.Answers {
			backlogs[n.ID] = model.Backlog{Missing: n.BlobsMissing, Displaced: n.Displaced}
		}
	}

	return backlogs
}

// NewestApplied returns the highest log index that any of the nodes has reported as applied.
func (s Status) NewestApplied() uint64 {
	var newest uint64
	for _, n := range s.Nodes {
		newest = max(newest, n.AppliedIndex)
	}

	return newest
}

// HasLog reports whether a node that has applied the given log index is at most one batch of entries behind newest.
func HasLog(applied, newest uint64) bool { return applied+model.MaxAppend >= newest }

// Serves reports whether a member responded, and can serve pulls from a current state.
func (s Status) Serves(id model.NodeID) bool { return s.scenario().health[id].Serves }

// Unreachable returns the members that a member can't reach, although they respond to the node that collected the
// status.
func (s Status) Unreachable(from NodeStatus) []Member {
	var unreachable []Member
	for _, to := range s.Nodes {
		if to.Answers && from.Links[to.ID].Silent {
			unreachable = append(unreachable, to.Member)
		}
	}

	return unreachable
}

// WaitingFor says what a drain, leave or removal of a member is waiting for, no matter which node runs the command. It
// returns "" if no such command is running.
func (s Status) WaitingFor(id model.NodeID) string {
	for _, n := range s.Nodes {
		if n.Waits[id] != "" {
			return n.Waits[id]
		}
	}

	return ""
}

// Summarize derives the fields Outlook, Problems and Healthy from the others.
func (s *Status) Summarize() {
	if s.Lagging {
		// The census covers only the pushes that this node knows about, so it can't vouch for any node.
		s.Census.Unconfirmed = slices.Sorted(maps.Keys(s.scenario().health))
	}

	free := make(map[model.NodeID]int64)
	for _, n := range s.Nodes {
		if n.Answers {
			free[n.ID] = n.Room
		}
	}

	s.Outlook = s.scenario().outlook(free)
	if !s.Quorum { // The cluster can be without a leader even though all nodes respond.
		s.CanFail = -1
	}
	if _, isStalled := s.stalledLeader(); isStalled {
		s.CanFail = -1
	}
	if !s.mayHaveBlobs() { // An empty registry lacks no replicas, even while a node is down.
		s.UnderReplicated = false
	}

	s.Problems = slices.Concat(s.clusterProblems(), s.nodeProblems(), s.bucketProblems())
	s.Healthy = len(s.Problems) == 0

	// keepalived is a separate service, which may start only once the cluster is healthy.
	s.Problems = append(s.Problems, s.virtualIPProblems()...)
}

package cluster

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"net/http"
	"slices"
	"sync"
	"time"

	"pier/cluster/gossip"
	"pier/cluster/raftnet"
	"pier/cluster/transport"
	"pier/internal/model"
	"pier/internal/peerrpc"
	"pier/internal/peerstats"
)

// Status describes the cluster as seen from this node, including what the other members report about themselves.
type Status struct {
	ClusterID string
	Name      string // the name of the node that collected the status
	Leader    model.NodeID
	Term      uint64
	Quorum    bool // whether this node can reach a working majority of the voters
	Healthy   bool
	Problems  []string // why the cluster isn't healthy, and any misplaced virtual IP address, as sentences
	Outlook

	// Settings are the replication settings in effect. Unless SettingsDecided is true, they come from this node's flags.
	Settings        model.Replication
	SettingsDecided bool
	Nodes           []NodeStatus

	now     scenario
	lagging bool // whether other nodes have applied changes that this node currently can't get
}

// NodeStatus describes one member. The fields that the member reports itself, including Version, are empty if it didn't
// respond.
type NodeStatus struct {
	Member
	AppliedIndex uint64
	Stats
	Started time.Time
	// stuck is true for a voter that doesn't accept new entries (see markStuckVoters), and for a stalled leader.
	stuck bool
	// NotVoting explains why a voter currently takes no part in elections. It is empty otherwise.
	NotVoting string
	// WaitingFor says what a drain, leave or removal of this member is waiting for, no matter which node runs the
	// command.
	WaitingFor string
	// Unreachable lists the members that this member can't reach, although they respond to the node that collected the
	// status.
	Unreachable []Member
	SlowDisk    bool
	// LogStalled is true for a leader that has been unable to commit for so long that pushes fail.
	LogStalled bool
	// Stopping is true for a member that only waits for its transfers before it stops.
	Stopping bool

	waits   map[model.NodeID]string         // what the departures that this member coordinates are waiting for
	answers bool                            // whether the member responded to the status request
	links   map[model.NodeID]peerstats.Link // the member's connections to other members
	fit     bool                            // whether the member responded, is ready, and is allowed to vote
}

// report is a node's description of itself. It is the response to the "status", "measure" and "figures"
// RPCs.
type report struct {
	AppliedIndex uint64
	Figures      Stats // filled in only by the "figures" RPC
	Version      string
	Started      time.Time
	Member       bool     // whether the node is ready, is able to vote, and hasn't been removed
	NotVoting    string   // why the node takes no part in elections, or ""
	Secrets      []string // fingerprints of the cluster secrets that the node uses
	SecretFault  string   // why the node can't follow the rotation of the secret, or ""

	WaitsForSpace bool // whether the node has stopped applying entries because its disk is full
	DiskSlow      bool // whether a recent write took a second or more
	DiskHangs     bool
	DiskLatency   time.Duration `json:",omitempty"` // the disk.Load.Latency of the disk that holds the Raft log
	DiskWorst     time.Duration `json:",omitempty"` // the longest duration among the latest and the running writes
	BlobDiskSlow  bool          `json:",omitempty"` // like DiskSlow, for the disk that holds the blobs
	Leads         bool
	LastIndex     uint64 // index of the last entry in the node's Raft log
	Traits        traits

	// Links describes the node's connections to the voters and the storage nodes.
	Links map[model.NodeID]peerstats.Link `json:",omitempty"`
	// Detours is always true. Nodes of version 0.6.0 take no detour through a node that doesn't say so.
	Detours bool `json:",omitempty"`
	// LostLeader is true if the node hasn't heard from a leader for a whole Raft timeout.
	LostLeader bool `json:",omitempty"`
	// HandedOver is the reason for which the node has handed leadership over within handoverPause, if it has.
	HandedOver handoverReason `json:",omitempty"`
	// RequestedTerm is the term of the last leader to which the node has handed over on an operator's request.
	RequestedTerm uint64 `json:",omitempty"`
	// LogStalled is true if the node leads, and has been unable to commit for proposeTimeout.
	LogStalled bool `json:",omitempty"`
	// RefusesEntries is true if the last append to the node's log has failed.
	RefusesEntries bool `json:",omitempty"`
	// Halted is true if the node applies no more log entries.
	Halted bool `json:",omitempty"`
	// Stopping is true once the node has called AnnounceStop.
	Stopping bool `json:",omitempty"`

	// Waits says what each drain, leave or removal running on the node is waiting for, keyed by the departing node. It is
	// filled in only by the "figures" RPC.
	Waits map[model.NodeID]string `json:",omitempty"`
}

// hasLog reports whether the member is at most one batch of entries behind commitIndex.
func (r report) hasLog(commitIndex uint64) bool {
	return r.AppliedIndex+raftnet.MaxAppend >= commitIndex
}

// caughtUp reports whether the member has nearly all committed entries and is ready to vote.
func (r report) caughtUp(commitIndex uint64) bool {
	return r.Member && r.hasLog(commitIndex)
}

// canLead reports whether the member is up to date, and can write to its disk.
func (r report) canLead(commitIndex uint64) bool {
	return r.caughtUp(commitIndex) && !r.WaitsForSpace && !r.DiskHangs
}

// diskMargin is the difference between the write times of two disks below which neither counts as slower.
const diskMargin = 100 * time.Millisecond

// isMuchSlower reports whether the member's disk is typically much slower than another's is at worst. The margin keeps
// chance from deciding, and also covers disks that become slow together.
func (r report) isMuchSlower(other report) bool {
	return !other.DiskSlow && r.DiskLatency > 4*other.DiskWorst+diskMargin
}

// hasSlowDisk reports whether one of the member's disks is so slow that clients notice.
func (r report) hasSlowDisk() bool {
	return r.DiskSlow || r.BlobDiskSlow || r.DiskLatency >= 500*time.Millisecond
}

func (n *node) register(mux *http.ServeMux) {
	handle(mux, "status", n.serveStatus)
	handle(mux, "measure", func(ctx context.Context, _ model.NodeID, _ struct{}) (report, error) {
		return n.measuredReport(ctx), nil
	})
	handle(mux, "figures", func(ctx context.Context, _ model.NodeID, _ struct{}) (report, error) {
		return n.reportWithStats(ctx, n.id)
	})
	handle(mux, "hangs", n.serveHangs)
	handle(mux, "dial-back", n.serveDialBack)
	handle(mux, "trial", n.serveTrial)
	mux.HandleFunc("POST /cluster/padding", servePadding)
}

// serveStatus responds with this node's report. Only a node of version 0.6.0 sends a request that isn't empty.
func (n *node) serveStatus(ctx context.Context, from model.NodeID, old oldRequest) (any, error) {
	if old != (oldRequest{}) {
		return n.serveOldRequest(ctx, from, old), nil
	}

	return n.ownReport(), nil
}

func (n *node) ownReport() report {
	load := n.cfg.Disk.Load()

	r := report{
		AppliedIndex:  n.state.AppliedIndex(),
		Version:       n.cfg.Version,
		Started:       n.started,
		Member:        n.IsReady() && n.Voting() && !n.identity.isRemoved() && !n.raft.Log.Failed(),
		Secrets:       n.rotator.Fingerprints(),
		WaitsForSpace: n.state.WaitsForSpace(),
		NotVoting:     n.NotVoting(),
		LastIndex:     n.raft.LastIndex(),
		DiskSlow:      load.Slow,
		DiskLatency:   load.Latency,
		DiskWorst:     load.Worst,
		BlobDiskSlow:  n.cfg.BlobDisk.Load().Slow,
		DiskHangs:     n.cfg.Disk.Hang() != nil,
		Leads:         n.raft.Leading(),
		Traits:        n.cfg.traits(),
		Links:         n.prober.links(),
		Detours:       true,
		LostLeader:    n.hasLostLeader(),
		HandedOver:    n.recentHandover(),
		RequestedTerm: n.requestedTerm.Load(),

		LogStalled:     n.raft.StalledFor() >= proposeTimeout,
		RefusesEntries: n.raft.RefusesEntries(),
		Halted:         n.state.Halted() != nil,
		Stopping:       n.stopping.Load(),
	}

	if err := n.rotator.Fault(); err != nil {
		r.SecretFault = err.Error()
	}

	return r
}

// measuredReport is like ownReport, but first probes the disk and the peers, which takes up to 1.25 seconds.
func (n *node) measuredReport(ctx context.Context) report {
	var probes sync.WaitGroup
	probes.Go(func() { n.prober.probeAll(ctx) })
	n.cfg.Disk.Measure(ctx, 0)
	probes.Wait()

	return n.ownReport()
}

// askToMeasure returns the measuredReport of the node that call reaches.
func askToMeasure(ctx context.Context, call callFunc) (report, error) {
	var r report
	err := call(ctx, "measure", struct{}{}, &r)
	if isUnknownCall(err) {
		return askOldNodeToMeasure(ctx, call)
	}

	return r, err
}

// report asks a member, which may be this node, to describe itself.
func (n *node) report(ctx context.Context, id model.NodeID) (report, error) {
	if id == n.id {
		return n.ownReport(), nil
	}

	var r report
	err := n.peers.call(ctx, id, "status", struct{}{}, &r)
	return r, err
}

// reportWithStats is like report, but includes the member's statistics and the current state of its links. Collecting
// them may require probing the disk, which is why the periodic health checks leave them out.
func (n *node) reportWithStats(ctx context.Context, id model.NodeID) (report, error) {
	if id == n.id {
		var probes sync.WaitGroup
		probes.Go(func() { n.prober.probeAll(ctx) })
		stats := n.cfg.Stats()
		probes.Wait()

		r := n.ownReport()
		r.Figures = stats
		// The status counts on a member to commit pushes, which takes more than a vote.
		r.Member = r.Member && n.hasAppliedBoot() && !r.DiskHangs
		r.Waits = n.waits.all()
		return r, nil
	}

	var r report
	err := n.peers.call(ctx, id, "figures", struct{}{}, &r)
	return r, err
}

// Strangers probes the addresses at which this node expects its peers, and returns those where it finds a foreign node.
// clusters lists the nodes that accept pushes as part of a different cluster, and secrets lists the nodes that have a
// different cluster secret. Strangers takes up to two seconds.
func (c *Cluster) Strangers(ctx context.Context) (clusters, secrets []string) {
	ownNonce := c.identity.get().Boot.Nonce
	greetings := c.bootstrap.greet(ctx, c.bootstrap.seeds())

	for _, g := range greetings {
		_, isMember := c.raft.Server(g.ID)
		isClone := g.ID == c.id && g.Nonce != ownNonce
		if g.Serves && (!isMember || isClone) {
			clusters = append(clusters, g.place())
		}

		if errors.Is(g.err, transport.ErrOtherSecret) {
			secrets = append(secrets, g.place())
		}
	}

	return clusters, secrets
}

// UDPUnreachable returns the members that respond over TCP but not over UDP. It takes up to three seconds.
func (c *Cluster) UDPUnreachable(ctx context.Context) []model.NodeID {
	ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()

	isDown := func(id model.NodeID) bool {
		_, err := c.report(ctx, id)
		return err != nil
	}
	return slices.DeleteFunc(c.gossip.UDPUnreachable(), isDown)
}

// Status asks every member about itself and its replicas, which takes a few seconds at most. Unreachable members and a
// lost quorum are reported in the result. Status returns an error only if the local state can't be read.
func (m *membership) Status(ctx context.Context) (Status, error) {
	id, err := m.node.records.ClusterID()
	if err != nil {
		return Status{}, err
	}

	status := m.askMembers(ctx)
	if !slices.EqualFunc(status.Nodes, m.node.Members(), NodeStatus.hasDutiesOf) {
		// This node caught up while it was asking, so the member list that it used is stale.
		status = m.askMembers(ctx)
	}

	status.ClusterID = id
	status.now.census = m.replicas.Census(ctx, status.now.layout, status.backlogs())
	if status.lagging {
		// The census covers only the pushes that this node knows about, so it can't vouch for any node.
		status.now.census.Unconfirmed = slices.Sorted(maps.Keys(status.now.health))
	}
	status.summarize()

	return status, nil
}

// hasDutiesOf reports whether n and m describe the same node, and agree on everything that affects voting and the
// placement of blobs.
func (n NodeStatus) hasDutiesOf(m Member) bool {
	sameShare := n.Zone == m.Zone && n.Capacity == m.Capacity && n.Away == m.Away && n.Draining == m.Draining
	return n.ID == m.ID && n.Votes == m.Votes && sameShare
}

// askMembers builds a partial status from the members' own reports. It doesn't check where the replicas are.
func (m *membership) askMembers(parent context.Context) Status {
	ctx, cancel := context.WithTimeout(parent, 2*time.Second)
	defer cancel()

	read := make(chan error, 1)
	go func() { read <- m.reads.readIndex(ctx) }()

	nodes := m.node.statusOfMembers(ctx)
	for i := range nodes {
		for _, other := range nodes {
			nodes[i].WaitingFor = cmp.Or(nodes[i].WaitingFor, other.waits[nodes[i].ID])

			if other.answers && nodes[i].links[other.ID].Silent {
				nodes[i].Unreachable = append(nodes[i].Unreachable, other.Member)
			}
		}
	}

	readErr := <-read
	m.node.markStuckVoters(parent, nodes)

	isAhead := func(n NodeStatus) bool { return n.AppliedIndex > m.node.state.AppliedIndex() }

	status := Status{Name: m.node.cfg.Name, Term: m.node.Term(), Nodes: nodes}
	status.Quorum = readErr == nil || errors.Is(readErr, ErrBehind)
	status.lagging = readErr != nil && (status.Quorum || slices.ContainsFunc(nodes, isAhead))
	status.Leader, _ = m.node.Leader()
	status.Settings = m.node.Replication()
	status.SettingsDecided = m.node.ReplicationDecided()
	status.now = newScenario(nodes, status.Settings)

	return status
}

// catchUpTimeout is how long a voter may take to apply what another node has applied, and still count toward a
// majority.
const catchUpTimeout = 2 * time.Second

// markStuckVoters finds the voters that respond, but don't accept new entries. The size of a voter's lag can't tell,
// because a busy voter is often hundreds of entries behind, and a stuck one may lack only one.
func (n *node) markStuckVoters(ctx context.Context, nodes []NodeStatus) {
	ctx, cancel := context.WithTimeout(ctx, catchUpTimeout)
	defer cancel()

	newest := max(n.state.AppliedIndex(), newestApplied(nodes))
	peerrpc.Each(nodes, func(i int, member NodeStatus) {
		if !member.Votes || !member.fit || member.stuck || member.AppliedIndex == newest {
			return
		}

		if member.Self {
			nodes[i].stuck = n.state.WaitApplied(ctx, newest) != nil
		} else {
			nodes[i].stuck = n.peers.call(ctx, member.ID, "applied", newest, nil) != nil
		}
	})
}

// newestApplied returns the highest log index that any of the nodes has reported as applied.
func newestApplied(nodes []NodeStatus) uint64 {
	var newest uint64
	for _, n := range nodes {
		newest = max(newest, n.AppliedIndex)
	}

	return newest
}

// backlogs returns, for each node that responded, how many blobs it still has to fetch.
func (s Status) backlogs() map[model.NodeID]model.Backlog {
	backlogs := make(map[model.NodeID]model.Backlog)
	for _, n := range s.Nodes {
		if n.answers {
			backlogs[n.ID] = model.Backlog{Missing: n.BlobsMissing, Displaced: n.Displaced, Oldest: n.MissingFor}
		}
	}

	return backlogs
}

// statusOfMembers asks all members for their reports at the same time.
func (n *node) statusOfMembers(ctx context.Context) []NodeStatus {
	members := n.Members()
	nodes := make([]NodeStatus, len(members))
	peerrpc.Each(members, func(i int, member Member) { nodes[i] = n.statusOf(ctx, member) })

	return nodes
}

// statusOf asks a member for its report, and corrects the member's gossip state according to whether it responds.
func (n *node) statusOf(ctx context.Context, member Member) NodeStatus {
	status := NodeStatus{Member: member}
	status.Version = ""
	if member.ID == n.id {
		status.Cluster = n.advertise // Right after a recovery, the configuration has only a placeholder address.
	}

	r, err := n.reportWithStats(ctx, member.ID)
	if err != nil {
		switch member.State {
		case gossip.Alive:
			status.State = gossip.Suspect
		case gossip.Suspect:
			status.State = gossip.Dead
		}

		// A node whose disk hangs soon exits, and can then no longer say why.
		if hung, ok := n.prober.hangs.Load(member.ID); ok && hung.(bool) {
			status.DiskFault = "its disk hung when it last responded"
		}
		return status
	}

	status.State = gossip.Alive
	status.answers = true
	status.fit = r.Member || r.Stopping // A node of version 0.6.0 denies being a member while it is stopping.
	status.Stopping = r.Stopping
	status.waits = r.Waits
	status.links = r.Links
	status.SlowDisk = r.hasSlowDisk()
	status.LogStalled = r.LogStalled && member.Role == "leader"
	status.stuck = status.LogStalled
	status.AppliedIndex = r.AppliedIndex
	status.Stats = r.Figures
	status.Version = r.Version
	status.Started = r.Started
	if member.Role == "voter" {
		status.NotVoting = r.NotVoting
	}

	return status
}

// summarize derives the Outlook, Problems and Healthy fields from the members' reports.
func (s *Status) summarize() {
	free := make(map[model.NodeID]int64)
	for _, n := range s.Nodes {
		if n.answers {
			free[n.ID] = n.Room
		}
	}

	s.Outlook = s.now.outlook(free)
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

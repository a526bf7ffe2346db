package cluster

import (
	"context"
	"errors"
	"net/http"
	"slices"
	"sync"
	"time"

	"pier/cluster/gossip"
	"pier/cluster/health"
	"pier/cluster/transport"
	"pier/internal/model"
	"pier/internal/peerrpc"
	"pier/internal/peerstats"
)

// report is a node's description of itself. It is the response to the "status", "measure" and "figures" RPCs.
type report struct {
	AppliedIndex uint64
	Figures      health.Stats // filled in only by the "figures" RPC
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
	Traits        health.Traits

	// Links describes the node's connections to the voters and the storage nodes.
	Links map[model.NodeID]peerstats.Link `json:",omitempty"`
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
	// ServesStale is true if the node answers clients without a quorum.
	ServesStale bool `json:",omitempty"`
	// Leaderless is true if the node has known no leader for ElectionTimeout, and therefore refuses pushes and tags.
	Leaderless bool `json:",omitempty"`

	// Waits says what each drain, leave or removal running on the node is waiting for, keyed by the departing node. It is
	// filled in only by the "figures" RPC.
	Waits map[model.NodeID]string `json:",omitempty"`
}

// hasLog reports whether the member is at most one batch of entries behind commitIndex.
func (r report) hasLog(commitIndex uint64) bool {
	return health.HasLog(r.AppliedIndex, commitIndex)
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
	handle(mux, "status", func(context.Context, model.NodeID, struct{}) (report, error) {
		return n.ownReport(), nil
	})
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
		LostLeader:    n.hasLostLeader(),
		HandedOver:    n.recentHandover(),
		RequestedTerm: n.requestedTerm.Load(),

		LogStalled:     n.raft.StalledFor() >= proposeTimeout,
		RefusesEntries: n.raft.RefusesEntries(),
		Halted:         n.state.Halted() != nil,
		Stopping:       n.stopping.Load(),
		ServesStale:    n.ServesStale(),
		Leaderless:     n.Leaderless() >= ElectionTimeout,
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
func (m *membership) Status(ctx context.Context) (health.Status, error) {
	id, err := m.node.records.ClusterID()
	if err != nil {
		return health.Status{}, err
	}

	status := m.askMembers(ctx)
	if !slices.EqualFunc(status.Nodes, m.node.Members(), health.NodeStatus.HasDutiesOf) {
		// This node caught up while it was asking, so the member list that it used is stale.
		status = m.askMembers(ctx)
	}

	status.ClusterID = id
	status.Census = m.replicas.Census(ctx, status.Layout(), status.Backlogs())
	status.Summarize()

	return status, nil
}

// askMembers builds a partial status from the members' own reports. It doesn't check where the replicas are.
func (m *membership) askMembers(parent context.Context) health.Status {
	ctx, cancel := context.WithTimeout(parent, 2*time.Second)
	defer cancel()

	read := make(chan error, 1)
	go func() { read <- m.reads.readIndex(ctx) }()

	status := health.Status{Nodes: m.node.statusOfMembers(ctx)}
	readErr := <-read
	m.node.markStuckVoters(parent, &status)

	isAhead := status.NewestApplied() > m.node.state.AppliedIndex()

	status.Name = m.node.cfg.Name
	status.Term = m.node.Term()
	status.Quorum = readErr == nil || errors.Is(readErr, ErrBehind)
	status.Lagging = readErr != nil && (status.Quorum || isAhead)
	status.RefusesPulls = !status.Quorum && !m.node.servesWithoutQuorum()
	status.Leader, _ = m.node.Leader()
	status.Settings = m.node.Replication()
	status.SettingsDecided = m.node.ReplicationDecided()

	return status
}

// catchUpTimeout is how long a voter may take to apply what another node has applied, and still count toward a
// majority.
const catchUpTimeout = 2 * time.Second

// markStuckVoters finds the voters that respond, but don't accept new entries. The size of a voter's lag can't tell,
// because a busy voter is often hundreds of entries behind, and a stuck one may lack only one.
func (n *node) markStuckVoters(ctx context.Context, status *health.Status) {
	ctx, cancel := context.WithTimeout(ctx, catchUpTimeout)
	defer cancel()

	nodes := status.Nodes
	newest := max(n.state.AppliedIndex(), status.NewestApplied())
	peerrpc.Each(nodes, func(i int, member health.NodeStatus) {
		if !member.Votes || !member.Fit || member.Stuck || member.AppliedIndex == newest {
			return
		}

		nodes[i].Stuck = n.waitAppliedOn(ctx, member.ID, newest) != nil
	})
}

// waitAppliedOn waits until a member, which may be this node, has applied the log entry at index.
func (n *node) waitAppliedOn(ctx context.Context, id model.NodeID, index uint64) error {
	if id == n.id {
		return n.state.WaitApplied(ctx, index)
	}

	return n.peers.call(ctx, id, "applied", index, nil)
}

// statusOfMembers asks all members for their reports at the same time.
func (n *node) statusOfMembers(ctx context.Context) []health.NodeStatus {
	members := n.Members()
	nodes := make([]health.NodeStatus, len(members))
	peerrpc.Each(members, func(i int, member health.Member) { nodes[i] = n.statusOf(ctx, member) })

	return nodes
}

// statusOf asks a member for its report, and corrects the member's gossip state according to whether it responds.
func (n *node) statusOf(ctx context.Context, member health.Member) health.NodeStatus {
	status := health.NodeStatus{Member: member}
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
	status.Answers = true
	status.Fit = r.Member
	status.Stopping = r.Stopping
	status.ServesStale = r.ServesStale
	status.Leaderless = r.Leaderless
	status.Waits = r.Waits
	status.Links = r.Links
	status.SlowDisk = r.hasSlowDisk()
	status.LogStalled = r.LogStalled && member.Role == "leader"
	status.Stuck = status.LogStalled
	status.AppliedIndex = r.AppliedIndex
	status.Stats = r.Figures
	status.Version = r.Version
	status.Started = r.Started
	if member.Role == "voter" {
		status.NotVoting = r.NotVoting
	}

	return status
}

package cluster

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"net/http"
	"slices"
	"time"

	"pier/cluster/gossip"
	"pier/cluster/raftnet"
	"pier/cluster/transport"
	"pier/internal/model"
)

// Status describes the cluster, as this node and its peers see it.
type Status struct {
	ClusterID string
	Name      string
	Leader    model.NodeID
	Term      uint64
	Quorum    bool
	Healthy   bool
	Problems  []string // why the cluster isn't healthy, as sentences for the operator
	Outlook
	// Settings are the replication settings in use. Unless SettingsDecided is true, they come from this node's flags.
	Settings        model.Replication
	SettingsDecided bool
	Nodes           []NodeStatus

	now     scenario
	lagging bool // other nodes have applied changes that this node can't get now
}

// NodeStatus describes one member. Version and the fields after Member are its own answer, or empty.
type NodeStatus struct {
	Member
	AppliedIndex uint64
	Figures
	Started   time.Time
	NotVoting string // why a voter takes no part in elections
	// WaitingFor says what a drain, leave or removal of this member is waiting for, on whichever node it runs.
	WaitingFor string

	waits   map[model.NodeID]string // see report.Waits
	answers bool
	fit     bool // the member answers, is ready, and may vote
}

// report is a node's answer about itself.
type report struct {
	AppliedIndex uint64
	Figures      Figures // only in the answer to "figures"
	Version      string
	Started      time.Time
	Member       bool     // it is ready, votes when asked, and was not removed
	NotVoting    string   // see node.NotVoting
	Secrets      []string // fingerprints, in use
	SecretFault  string   // what keeps it from following the rotation of the secret

	WaitsForSpace bool // it can't apply entries, since its disk is full
	DiskSlow      bool // see disk.Load
	DiskHangs     bool
	Leads         bool
	LastIndex     uint64 // of its log
	Traits        traits

	// Waits says what the departures that run on the node are waiting for. It is only in the answer to "figures".
	Waits map[model.NodeID]string `json:",omitempty"`
}

// hasLog reports whether a member has nearly all committed entries.
func (r report) hasLog(commit uint64) bool { return r.AppliedIndex+raftnet.MaxAppend >= commit }

// caughtUp reports whether a member has the log, and would vote if asked.
func (r report) caughtUp(commit uint64) bool { return r.Member && r.hasLog(commit) }

func (n *node) register(mux *http.ServeMux) {
	handle(mux, "status", func(context.Context, model.NodeID, struct{}) (report, error) { return n.ownReport(), nil })
	handle(mux, "figures", func(ctx context.Context, _ model.NodeID, _ struct{}) (report, error) {
		return n.reportWithStats(ctx, n.id)
	})
}

func (n *node) ownReport() report {
	r := report{
		AppliedIndex: n.state.AppliedIndex(), Version: n.cfg.Version, Started: n.started,
		Member: isClosed(n.ready) && n.Voting() && !n.identity.isRemoved(), Secrets: n.rotator.Secrets().Fingerprints(),
		WaitsForSpace: n.state.WaitsForSpace(), NotVoting: n.NotVoting(), LastIndex: n.raft.LastIndex(),
		DiskSlow: n.cfg.Disk.Load().Slow, DiskHangs: n.cfg.Disk.Hang() != nil, Leads: n.raft.Leading(),
		Traits: n.cfg.traits(),
	}
	r.Member = r.Member && n.cfg.Disk.Failure() == nil
	if err := n.rotator.Fault(); err != nil {
		r.SecretFault = err.Error()
	}
	return r
}

// report returns a member's answer about itself.
func (n *node) report(ctx context.Context, id model.NodeID) (report, error) {
	if id == n.id {
		return n.ownReport(), nil
	}
	var r report
	err := n.peers.call(ctx, id, "status", struct{}{}, &r)
	return r, err
}

// reportWithStats is report for a status. Figures may have to probe the disk, so regular questions leave them out.
func (n *node) reportWithStats(ctx context.Context, id model.NodeID) (r report, err error) {
	if id != n.id {
		err = n.peers.call(ctx, id, "figures", struct{}{}, &r)
		return r, err
	}
	r = n.ownReport()
	r.Figures = n.cfg.Figures()
	r.Waits = n.waits.all()
	return r, nil
}

// Strangers returns addresses where this node looks for its cluster and finds something else: a node of another cluster
// that takes pushes, or a node with another secret.
func (c *Cluster) Strangers(ctx context.Context) (clusters, secrets []string) {
	nonce := c.identity.get().Boot.Nonce
	for _, g := range c.bootstrap.greet(ctx, c.bootstrap.seeds()) {
		_, member := c.raft.Server(g.ID)
		if clone := g.ID == c.id && g.Nonce != nonce; g.Serves && (!member || clone) {
			clusters = append(clusters, g.place())
		}
		if errors.Is(g.err, transport.ErrOtherSecret) {
			secrets = append(secrets, g.place())
		}
	}
	return clusters, secrets
}

// UDPUnreachable returns the members that answer by TCP and not by UDP. It takes up to three seconds.
func (c *Cluster) UDPUnreachable(ctx context.Context) []model.NodeID {
	ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()
	return slices.DeleteFunc(c.gossip.UDPUnreachable(), func(id model.NodeID) bool {
		_, err := c.report(ctx, id)
		return err != nil // it is down, which is another problem
	})
}

// Status asks every member about itself and its replicas, for a few seconds at most. Quorum says whether this node
// reaches a working majority. The only errors are those of reading the local state.
func (m *membership) Status(ctx context.Context) (Status, error) {
	id, err := m.records.ClusterID()
	if err != nil {
		return Status{}, err
	}

	status := m.askMembers(ctx)
	if !slices.EqualFunc(status.Nodes, m.Members(), NodeStatus.hasDutiesOf) { // this node has only just caught up
		status = m.askMembers(ctx)
	}

	status.ClusterID = id
	status.now.census = m.replicas.Census(ctx, status.now.layout, status.backlogs())
	if status.lagging { // the census covers only the pushes that this node knows of
		status.now.census.Unconfirmed = slices.Sorted(maps.Keys(status.now.health))
	}
	status.summarize()

	return status, nil
}

// hasDutiesOf reports whether the status describes a member with the same vote and the same share of the blobs.
func (n NodeStatus) hasDutiesOf(m Member) bool {
	sameShare := n.Zone == m.Zone && n.Capacity == m.Capacity && n.Away == m.Away && n.Draining == m.Draining
	return n.ID == m.ID && n.Votes == m.Votes && sameShare
}

// askMembers returns the part of the status that needs no census.
func (m *membership) askMembers(ctx context.Context) Status {
	ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()

	read := make(chan error, 1)
	go func() { read <- m.reads.ReadIndex(ctx) }()

	members := m.Members()
	nodes := make([]NodeStatus, len(members))
	parallel(members, func(i int, member Member) { nodes[i] = m.statusOf(ctx, member) })

	for i := range nodes {
		for _, other := range nodes {
			nodes[i].WaitingFor = cmp.Or(nodes[i].WaitingFor, other.waits[nodes[i].ID])
		}
	}

	readErr := <-read
	isAhead := func(n NodeStatus) bool { return n.AppliedIndex > m.state.AppliedIndex() }

	status := Status{Name: m.cfg.Name, Term: m.Term(), Nodes: nodes}
	status.Quorum = readErr == nil || errors.Is(readErr, ErrBehind)
	status.lagging = readErr != nil && (status.Quorum || slices.ContainsFunc(nodes, isAhead))
	status.Leader, _ = m.Leader()
	status.Settings = m.Replication()
	status.SettingsDecided = m.ReplicationDecided()
	status.now = newScenario(nodes, status.Settings)

	return status
}

// backlogs returns what each node that answers has yet to fetch.
func (s Status) backlogs() map[model.NodeID]model.Backlog {
	backlogs := make(map[model.NodeID]model.Backlog)
	for _, n := range s.Nodes {
		if n.answers {
			backlogs[n.ID] = model.Backlog{Missing: n.BlobsMissing, Displaced: n.Displaced, Oldest: n.MissingFor}
		}
	}

	return backlogs
}

func (n *node) statusOf(ctx context.Context, m Member) NodeStatus {
	s := NodeStatus{Member: m}
	s.Version = ""
	if m.ID == n.id {
		s.Cluster = n.advertise // after a recovery, the configuration has no address yet
	}
	r, err := n.reportWithStats(ctx, m.ID)
	if err != nil {
		if _, heard := n.gossip.Hint(m.ID); !heard {
			s.State = gossip.Dead
		} else if s.State == gossip.Alive {
			s.State = gossip.Suspect
		}
		return s
	}
	s.State, s.answers, s.fit = gossip.Alive, true, r.Member
	s.waits = r.Waits
	if m.Role == "voter" {
		s.NotVoting = r.NotVoting
	}
	s.AppliedIndex, s.Figures, s.Version, s.Started = r.AppliedIndex, r.Figures, r.Version, r.Started
	return s
}

// summarize sets the Outlook and the health from what the nodes have answered.
func (s *Status) summarize() {
	free := make(map[model.NodeID]int64)
	for _, n := range s.Nodes {
		if n.answers {
			free[n.ID] = n.Room
		}
	}

	s.Outlook = s.now.outlook(free)
	if !s.Quorum { // nodes may all answer, and still have no leader
		s.CanFail = -1
	}

	s.Problems = slices.Concat(s.clusterProblems(), s.nodeProblems())
	s.Healthy = len(s.Problems) == 0
}

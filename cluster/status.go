package cluster

import (
	"context"
	"errors"
	"net/http"
	"slices"
	"time"

	"pier/blobsync/placement"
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
	Outlook
	Nodes []NodeStatus
}

// NodeStatus describes one member. Version and the fields after Member are its own answer, or empty.
type NodeStatus struct {
	Member
	AppliedIndex uint64
	Figures
	Started   time.Time
	NotVoting string // why a voter takes no part in elections
	answers   bool
	fit       bool // the member answers, is ready, and may vote
}

// usualCopying is how long a node may lack a blob and still count as healthy: while clients push, some blobs are always
// on their way.
const usualCopying = 10 * time.Second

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
}

// caughtUp reports whether a member has nearly all committed entries.
func (r report) caughtUp(commit uint64) bool {
	return r.Member && r.AppliedIndex+raftnet.MaxAppend >= commit
}

func (n *node) register(mux *http.ServeMux) {
	handle(mux, "status", func(context.Context, model.NodeID, struct{}) (report, error) { return n.ownReport(), nil })
	handle(mux, "figures", func(ctx context.Context, _ model.NodeID, _ struct{}) (report, error) {
		return n.reportWithFigures(ctx, n.id)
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

// reportWithFigures is report for a status. Figures may have to probe the disk, so regular questions leave them out.
func (n *node) reportWithFigures(ctx context.Context, id model.NodeID) (r report, err error) {
	if id != n.id {
		err = n.peers.call(ctx, id, "figures", struct{}{}, &r)
		return r, err
	}
	r = n.ownReport()
	r.Figures = n.cfg.Figures()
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

// Status asks every member, for at most two seconds. Quorum says whether this node reaches a working majority.
func (c *Cluster) Status(ctx context.Context) (Status, error) {
	ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()
	leader, _ := c.Leader()
	id, err := c.records.ClusterID()
	if err != nil {
		return Status{}, err
	}
	out := Status{ClusterID: id, Name: c.cfg.Name, Leader: leader, Term: c.Term()}
	quorum := make(chan bool, 1)
	go func() {
		err := c.ReadIndex(ctx)
		quorum <- err == nil || errors.Is(err, ErrBehind)
	}()
	members := c.Members()
	out.Nodes = make([]NodeStatus, len(members))
	parallel(members, func(i int, m Member) { out.Nodes[i] = c.statusOf(ctx, m) })
	out.Quorum = <-quorum
	out.summarize(c.Replication())
	return out, nil
}

func (c *Cluster) statusOf(ctx context.Context, m Member) NodeStatus {
	s := NodeStatus{Member: m}
	s.Version = ""
	if m.ID == c.id {
		s.Cluster = c.advertise // after a recovery, the configuration has no address yet
	}
	r, err := c.reportWithFigures(ctx, m.ID)
	if err != nil {
		if _, heard := c.gossip.Hint(m.ID); !heard {
			s.State = gossip.Dead
		} else if s.State == gossip.Alive {
			s.State = gossip.Suspect
		}
		return s
	}
	s.State, s.answers, s.fit = gossip.Alive, true, r.Member
	if m.Role == "voter" {
		s.NotVoting = r.NotVoting
	}
	s.AppliedIndex, s.Figures, s.Version, s.Started = r.AppliedIndex, r.Figures, r.Version, r.Started
	return s
}

// summarize sets Healthy and Outlook from what the nodes have answered.
func (s *Status) summarize(cfg model.Replication) {
	var nodes []model.Node
	health, free := make(map[model.NodeID]placement.Health), make(map[model.NodeID]int64)
	var newest uint64
	voters, candidates := 0, 0
	for _, n := range s.Nodes {
		nodes, newest = append(nodes, n.Node), max(newest, n.AppliedIndex)
		if n.answers {
			health[n.ID] = placement.Health{Serves: true, Stores: n.takesPushes(), Elects: n.fit}
			free[n.ID] = n.Room
		}
		if n.Votes {
			voters++
		}
		if !n.NonVoter && n.Capacity > 0 {
			candidates++
		}
	}
	s.Outlook = newOutlook(nodes, cfg, health, free)
	s.Healthy = s.Quorum && s.CanFail >= 0 && (voters >= 3 || candidates < 3) &&
		!slices.ContainsFunc(s.Nodes, func(n NodeStatus) bool { return !n.fit || !n.takesPushes() || n.behind(newest) })
}

package cluster

import (
	"context"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/hashicorp/raft"

	"pier/cluster/gossip"
	"pier/cluster/raftnet"
	"pier/internal/model"
	"pier/internal/wait"
)

// reconciler is the leader's loop: it promotes new nodes, replaces dead ones, and marks nodes that have been down for
// long, so that others copy their blobs.
type reconciler struct {
	*node
	reads   *reader
	members *membership
	since   map[model.NodeID]aliveSince // forgotten when another node leads
}

// aliveSince says since when a member is alive, or since when it is not.
type aliveSince struct {
	alive bool
	time  time.Time
}

func (r *reconciler) run(ctx context.Context) error {
	wait.Every(ctx, max(r.cfg.RaftTimeout/2, 50*time.Millisecond), func() {
		if err := r.trackRemovals(); err != nil {
			r.log.info("can't store the list of members", "", err)
		}
		if !r.raft.Leading() {
			r.since = nil
			return
		}
		if r.state.WaitsForSpace() {
			return
		}
		r.assignClusterID(ctx)
		r.step(ctx)
	})
	return nil
}

// step observes the members and does the next action.
func (r *reconciler) step(ctx context.Context) {
	if former := r.members.formerMembers(); len(former) > 0 {
		r.logAction("forget", former[0], r.records.Forget(ctx, former[0]))
		return
	}
	members, configuration := r.observeMembers(ctx)
	next, ok := decide(members, r.cfg.MaxVoters, voterDelay, r.cfg.RepairDelay)
	if !ok {
		return
	}
	var err error
	switch next.kind {
	case "promote":
		err = r.promote(ctx, next.id, configuration)
	case "demote":
		err = r.demote(ctx, next.id, configuration)
	case "resign":
		err = r.members.transferAmong(ctx, eligibleVoters(members))
	case "retire":
		err = r.members.removeServer(ctx, next.id, configuration)
	case "away", "back":
		err = r.members.serialize(ctx, func() error { // the mark must not overwrite a new reservation
			return r.records.Mark(ctx, next.id, next.kind == "away", r.recordOf(next.id).Draining)
		})
	}
	r.logAction(next.kind, next.id, err)
}

func (r *reconciler) logAction(action string, id model.NodeID, err error) {
	if err != nil {
		r.cfg.Logger.Info("can't change a member now", "action", action, "peer", id, "err", err)
		return
	}
	r.cfg.Logger.Info("changed a member", "action", action, "peer", id)
}

func (r *reconciler) promote(ctx context.Context, id model.NodeID, configuration uint64) error {
	s, ok := r.raft.Server(id)
	if !ok {
		return ErrNodeUnknown
	}
	return r.raft.Change(ctx, func() raft.Future {
		return r.raft.AddVoter(s.ID, s.Address, configuration, raftnet.ChangeTimeout)
	})
}

// demote takes a member's vote if a majority of the other voters can commit that. It asks them, since gossip takes
// seconds to notice a dead one.
func (r *reconciler) demote(ctx context.Context, id model.NodeID, configuration uint64) error {
	commit := r.raft.CommitIndex()
	reports, voters := r.voterReports(ctx)
	maps.DeleteFunc(reports, func(other model.NodeID, x report) bool { return other == id || !x.caughtUp(commit) })
	if 2*len(reports) <= voters-1 {
		return ErrWouldLoseQuorum
	}
	return r.raft.Change(ctx, func() raft.Future {
		return r.raft.DemoteVoter(raft.ServerID(id), configuration, raftnet.ChangeTimeout)
	})
}

func eligibleVoters(members []memberHealth) (ids []model.NodeID) {
	for _, m := range markEligible(members, voterDelay) {
		if m.voter && m.eligible {
			ids = append(ids, m.id)
		}
	}
	return ids
}

// observeMembers returns the health of all members, and the index of their configuration.
func (r *reconciler) observeMembers(ctx context.Context) ([]memberHealth, uint64) {
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	servers, configuration := r.raft.Committed()
	records, _ := r.records.Nodes()
	commit := r.raft.CommitIndex()
	out := make([]memberHealth, len(servers))
	parallel(servers, func(i int, s raft.Server) { out[i] = r.observe(ctx, s, commit) })
	for i := range out {
		m := &out[i]
		m.aliveFor, m.deadFor = r.track(m.id, m.alive)
		if at := slices.IndexFunc(records, func(r model.Node) bool { return r.ID == m.id }); at >= 0 {
			m.recorded, m.away, m.draining = true, records[at].Away, records[at].Draining
			m.lastAddress = records[at].Cluster
			if !m.caughtUp { // else it has reported its settings, and the record may be older
				m.traits = traitsOf(records[at])
			}
		}
		if m.self {
			m.traits = r.cfg.traits()
		}
	}
	return out, configuration
}

func (r *reconciler) observe(ctx context.Context, s raft.Server, commit uint64) memberHealth {
	m := memberHealth{id: model.NodeID(s.ID), voter: s.Suffrage == raft.Voter, address: string(s.Address)}
	m.self = m.id == r.id
	h, _ := r.gossip.Hint(m.id)
	m.alive = m.self || h.State == gossip.Alive || h.State == gossip.Suspect
	if m.alive && m.voter || !m.alive && strings.HasPrefix(m.address, replacedPrefix) {
		return m
	}
	report, err := r.report(ctx, m.id) // also if gossip calls it dead: gossip itself may be broken
	m.alive = m.alive || err == nil
	m.hasLog = err == nil && report.hasLog(commit)
	m.caughtUp, m.traits = err == nil && report.caughtUp(commit), report.Traits
	return m
}

// track returns for how long a member has been alive, or dead.
func (r *reconciler) track(id model.NodeID, alive bool) (aliveFor, deadFor time.Duration) {
	now := time.Now()
	if known, ok := r.since[id]; !ok || known.alive != alive {
		if r.since == nil {
			r.since = make(map[model.NodeID]aliveSince)
		}
		r.since[id] = aliveSince{alive: alive, time: now}
	}
	if alive {
		return now.Sub(r.since[id].time), 0
	}
	return 0, now.Sub(r.since[id].time)
}

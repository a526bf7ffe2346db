package cluster

import (
	"context"
	"errors"
	"time"
	"uuid"

	"github.com/hashicorp/raft"

	"pier/cluster/gossip"
	"pier/cluster/health"
	"pier/cluster/raftnet"
	"pier/internal/late"
	"pier/internal/model"
	"pier/internal/outcome"
	"pier/internal/peerrpc"
	"pier/internal/peerstats"
	"pier/internal/wait"
)

// reconciler is the leader's control loop for membership. It promotes new nodes and replaces dead voters. It also marks
// nodes that have been down for a long time as away, so that other nodes replace their replicas.
type reconciler struct {
	node    *node
	reads   *reader
	members *membership
	since   map[model.NodeID]aliveSince // cleared when this node loses leadership
}

// aliveSince records whether a member is alive, and when the leader first saw it in that state.
type aliveSince struct {
	alive bool
	time  time.Time
}

// run reconciles the membership until ctx is canceled. On a follower, it only keeps track of removed members.
func (r *reconciler) run(ctx context.Context) error {
	interval := max(r.node.cfg.RaftTimeout/2, 50*time.Millisecond)
	wait.Every(ctx, interval, func() {
		if err := r.node.trackRemovals(); err != nil {
			r.node.log.info("can't store the list of members", "", err)
		}

		if !r.node.raft.Leading() {
			r.since = nil
			r.node.cfg.Outcomes.Job(outcome.Membership, nil)
			return
		}
		if r.node.state.WaitsForSpace() || !r.node.state.Checked() {
			return
		}

		r.assignClusterID(ctx)
		r.step(ctx)
	})

	return nil
}

// step checks the health of the members and makes at most one change.
func (r *reconciler) step(ctx context.Context) {
	if former := r.members.formerMembers(); len(former) > 0 {
		err := r.node.records.Forget(ctx, former[0])
		r.recordAction("forget", former[0], err)
		return
	}

	members, configIndex := r.observeMembers(ctx)
	next, ok := health.NextAction(members, r.node.cfg.MaxVoters, r.node.cfg.RepairDelay)
	if !ok {
		r.node.cfg.Outcomes.Job(outcome.Membership, nil)
		return
	}

	var err error
	switch next.Kind {
	case health.Promote:
		err = r.promote(ctx, next.ID, configIndex)
	case health.Demote:
		err = r.demote(ctx, next.ID, configIndex)
	case health.Resign:
		err = r.members.transferAmong(ctx, health.EligibleVoters(members))
	case health.Retire:
		err = r.members.removeServer(ctx, next.ID, configIndex)
	case health.MarkAway, health.MarkBack:
		err = r.markAway(ctx, next.ID, next.Kind == health.MarkAway)
	}

	r.recordAction(string(next.Kind), next.ID, err)
}

func (r *reconciler) recordAction(action string, id model.NodeID, err error) {
	r.node.cfg.Outcomes.Job(outcome.Membership, err)

	if err != nil {
		r.node.cfg.Logger.Info("can't change a member now", "action", action, "peer", id, "err", err)
		return
	}

	r.node.cfg.Logger.Info("changed a member", "action", action, "peer", id)
}

// markAway records whether a member is away. The command also writes the Draining flag, so it must not race with a
// drain, either here or on a leader that has replaced this one. Unlike a change of the Raft configuration, a command
// would be forwarded to that leader, so each attempt confirms its grounds.
func (r *reconciler) markAway(ctx context.Context, id model.NodeID, away bool) error {
	return r.members.serialize(ctx, func() error {
		draining := r.node.recordOf(id).Draining

		confirm := func(ctx context.Context, _ bool) error {
			if err := r.reads.readIndex(late.WithoutChecks(ctx)); err != nil {
				return err
			}
			if !r.node.raft.Leading() {
				return errNotLeader
			}
			if r.node.recordOf(id).Draining != draining {
				return errors.New("the member has been drained or undrained meanwhile")
			}
			return nil
		}

		return r.node.records.Mark(late.WithCheck(ctx, time.Now(), confirm), id, away, draining)
	})
}

// promote makes a member a voter. It fails if the Raft configuration has changed since configIndex.
func (r *reconciler) promote(ctx context.Context, id model.NodeID, configIndex uint64) error {
	server, ok := r.node.raft.Server(id)
	if !ok {
		return ErrNodeUnknown
	}

	return r.node.raft.Change(ctx, func() raft.Future {
		return r.node.raft.AddVoter(server.ID, server.Address, configIndex, raftnet.ChangeTimeout)
	})
}

// demote makes a voter a non-voter, provided that a majority of the remaining voters can commit the change. It asks
// those voters directly, because gossip takes seconds to notice that a node is dead.
func (r *reconciler) demote(ctx context.Context, id model.NodeID, configIndex uint64) error {
	commitIndex := r.node.raft.CommitIndex()
	reports, voters := r.node.voterReports(ctx)

	remaining := voters - 1
	available := 0
	for voter, report := range reports {
		if voter != id && report.caughtUp(commitIndex) {
			available++
		}
	}
	if 2*available <= remaining {
		return health.ErrWouldLoseQuorum
	}

	return r.node.raft.Change(ctx, func() raft.Future {
		return r.node.raft.DemoteVoter(raft.ServerID(id), configIndex, raftnet.ChangeTimeout)
	})
}

// observeMembers describes all members in the committed Raft configuration, and returns the log index of that
// configuration.
func (r *reconciler) observeMembers(ctx context.Context) ([]health.Observation, uint64) {
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()

	servers, configIndex := r.node.raft.Committed()
	records, _ := r.node.records.Nodes()
	commitIndex := r.node.raft.CommitIndex()

	voters := votersOf(servers)
	reports := collectReports(ctx, voters, r.node.prober.lastReport)

	members := make([]health.Observation, len(servers))
	peerrpc.Each(servers, func(i int, server raft.Server) {
		m := r.node.observeServer(server)
		if j := indexOfNode(records, m.ID); j >= 0 {
			m.AddRecord(records[j])
		}

		links := func(voter model.NodeID) peerstats.Link { return reports[voter].Links[m.ID] }
		if m.Self {
			m.Alive = true
			m.Traits = r.node.cfg.traits()
		} else if !health.IsSilentToMajority(m.ID, voters, links) {
			r.observe(ctx, &m, commitIndex)
		}

		members[i] = m
	})

	for i := range members {
		m := &members[i]
		m.AliveFor, m.DeadFor = r.track(m.ID, m.Alive)
	}

	return members, configIndex
}

// observe completes the observation of another member from gossip and, where that isn't enough, by asking the member.
func (r *reconciler) observe(ctx context.Context, m *health.Observation, commitIndex uint64) {
	// A member that is away has to respond before it counts again. Otherwise a blocked member would seem to return
	// whenever the reports of some voters are missing.
	m.Alive = r.node.gossipState(m.ID) == gossip.Alive && !m.Away

	isLiveVoter := m.Alive && m.Voter
	hasNoAddress := !m.Alive && health.IsReplaced(m.Address)
	if isLiveVoter || hasNoAddress {
		return
	}

	// A response over a detour doesn't count. A blocked member would otherwise return, only to be replaced again.
	if r.node.port.Detoured(m.ID) {
		return
	}

	// Ask the member even if gossip considers it dead, because gossip itself may be broken.
	report, err := r.node.report(ctx, m.ID)
	if err != nil {
		return
	}

	m.Alive = true
	m.HasLog = report.hasLog(commitIndex)
	m.CaughtUp = report.caughtUp(commitIndex)

	// The settings that a caught-up member reports may be newer than its record.
	if m.CaughtUp || !m.Recorded {
		m.Traits = report.Traits
	}
}

// track records whether a member is alive now, and returns how long it has been alive or dead without interruption.
func (r *reconciler) track(id model.NodeID, alive bool) (aliveFor, deadFor time.Duration) {
	if r.since == nil {
		r.since = make(map[model.NodeID]aliveSince)
	}

	now := time.Now()
	since, ok := r.since[id]
	if !ok || since.alive != alive {
		since = aliveSince{alive: alive, time: now}
		r.since[id] = since
	}

	if alive {
		return now.Sub(since.time), 0
	}
	return 0, now.Sub(since.time)
}

// assignClusterID gives the cluster a random ID if it doesn't have one yet.
func (r *reconciler) assignClusterID(ctx context.Context) {
	lacksID := func() bool {
		id, err := r.node.records.ClusterID()
		return err == nil && id == ""
	}
	if !lacksID() {
		return
	}

	// Check again with the latest state. A new leader may not have applied the ID that its predecessor chose.
	if err := r.reads.readIndex(ctx); err != nil || !lacksID() {
		return
	}

	if err := r.node.records.SetClusterID(ctx, uuid.New().String()); err != nil {
		r.node.cfg.Logger.Debug("the cluster has no ID yet", "err", err)
	}
}

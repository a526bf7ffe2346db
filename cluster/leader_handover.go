package cluster

import (
	"cmp"
	"context"
	"maps"
	"net/http"
	"slices"
	"time"

	"pier/internal/model"
	"pier/internal/peerstats"
	"pier/internal/wait"
)

const (
	// handoverPause is how long a node that has handed leadership over takes over only for a more important reason.
	// Whatever the measurements say, the number of handovers in this time is therefore small.
	handoverPause = 2 * time.Minute

	// stuckTime is how long a write must have been waiting before the leader counts as unable to transfer by itself.
	stuckTime = time.Second

	// distanceTime is how long a leader must seem far away before it hands over. A busy CPU delays the probes too, but
	// rarely all of them for this long.
	distanceTime = 10 * time.Second
)

// handoverReason says why a leader hands over. The reasons are ordered by importance. Nodes report them to each other,
// so their numbers must not change.
type handoverReason int

const (
	noReason handoverReason = iota
	isFarAway
	diskIsSlow
	linkIsBroken
	cantWrite
	logIsStalled
)

var reasonTexts = map[handoverReason]string{
	isFarAway:    "this node is far from the other voters",
	diskIsSlow:   "this node's disk is slow",
	linkIsBroken: "this node and some voters can't reach each other",
	cantWrite:    "this node's disk is full or hangs",
	logIsStalled: "this node can't commit changes; check its network, including the MTU",
}

// pastHandover records that this node has handed leadership over by itself.
type pastHandover struct {
	reason handoverReason
	time   time.Time
}

// recentHandover returns the reason for which this node has handed over within handoverPause, if any.
func (n *node) recentHandover() handoverReason {
	if past := n.handedOver.Load(); past != nil && time.Since(past.time) < handoverPause {
		return past.reason
	}

	return noReason
}

// handover makes the leader step aside when another voter would do clearly better. Raft keeps any leader whose
// heartbeats reach a majority, even if it can't write to its disk (hashicorp/raft v1.7.3, issue 503), or accepts no
// connections and so gets no forwarded commands.
type handover struct {
	node    *node
	members *membership

	seemedNear time.Time // when distance last was no reason to hand over
	nextTrial  time.Time // when a stalled leader may look for a successor again
	hadLeader  bool      // whether this node has heard from a leader since it last hastened an election
}

func (h *handover) register(mux *http.ServeMux) {
	handle(mux, "take-over", func(_ context.Context, from model.NodeID, _ struct{}) (struct{}, error) {
		if leader, _ := h.node.raft.Leader(); leader == from && h.node.Voting() {
			h.node.raft.Transport.ElectNow()
		}
		return struct{}{}, nil
	})
}

// run compares the leader with the other voters until ctx is canceled. On a follower, it hastens elections.
func (h *handover) run(ctx context.Context) error {
	wait.Every(ctx, busyProbeInterval, func() {
		if !h.node.raft.Leading() {
			h.seemedNear = time.Now()
			h.hastenElection(ctx)
			return
		}

		if h.node.isStalled() && time.Now().After(h.nextTrial) {
			h.replaceStalledLeader(ctx)
			return
		}

		// The latest reports cost nothing, but an idle voter's view of its disk and its links may be out of date.
		_, suspicion := h.node.newContest(ctx, h.node.prober.lastReport).decide()
		if suspicion != isFarAway {
			h.seemedNear = time.Now()
		}

		// A stall also upsets the probes, so it leaves the choice to the trial.
		needsTrial := h.node.isStalled() && suspicion != cantWrite
		if needsTrial || !h.isUrgent(suspicion) {
			return
		}

		contest := h.node.newContest(ctx, h.measure)
		successor, reason := contest.decide()

		// A transfer to a voter that doesn't receive entries would block all changes. Mere speed isn't worth that risk.
		isRisky := reason <= diskIsSlow && contest.reports[successor].LastIndex < contest.commitIndex
		if h.isUrgent(reason) && !isRisky {
			h.handOver(ctx, successor, reason)
		}
	})

	return nil
}

// isUrgent reports whether a reason calls for a handover now.
func (h *handover) isUrgent(reason handoverReason) bool {
	return reason != noReason && (reason != isFarAway || time.Since(h.seemedNear) >= distanceTime)
}

// hastenElection starts an election as soon as a majority of the voters has lost the leader, if this node is the first
// of them with the longest log. Raft's random timers take up to three timeouts, and longer after a split vote.
func (h *handover) hastenElection(ctx context.Context) {
	if !h.node.hasLostLeader() {
		_, h.hadLeader = h.node.raft.Leader()
		return
	}
	if !h.hadLeader {
		return
	}

	voters := votersOf(h.node.raft.Servers())
	reports := collectReports(ctx, voters, h.node.prober.lastReport)
	maps.DeleteFunc(reports, func(_ model.NodeID, r report) bool { return !r.LostLeader || !r.Member })
	if 2*len(reports) <= len(voters) {
		return
	}

	var longest uint64
	for _, r := range reports {
		longest = max(longest, r.LastIndex)
	}

	// The choice must not change when the chosen voter becomes a candidate, or a second one would split the vote.
	maps.DeleteFunc(reports, func(_ model.NodeID, r report) bool { return r.LastIndex < longest })

	if ids := slices.Sorted(maps.Keys(reports)); ids[0] == h.node.id {
		h.hadLeader = false
		h.node.raft.Campaign()
	}
}

// hasLostLeader reports whether this node has neither led nor heard from a leader for a whole Raft timeout.
func (n *node) hasLostLeader() bool {
	return !n.raft.Leading() && time.Since(n.raft.LastContact()) > n.cfg.RaftTimeout
}

// measure asks a voter to probe its disk and its peers, and to report the result.
func (h *handover) measure(ctx context.Context, id model.NodeID) (report, error) {
	if id == h.node.id {
		return h.node.measuredReport(ctx), nil
	}
	if h.node.cfg.PeerStats.Of(id).Silent {
		return report{}, errSilent
	}

	var r report
	err := h.node.peers.call(ctx, id, "measure", struct{}{}, &r)
	return r, err
}

// newContest collects the voters' reports, which takes up to two seconds.
func (n *node) newContest(ctx context.Context, ask reportFunc) contest {
	ctx, cancel := context.WithTimeout(ctx, 2*probeTimeout)
	defer cancel()

	voters := votersOf(n.raft.Servers())
	return contest{
		leader:      n.id,
		term:        n.raft.CurrentTerm(),
		commitIndex: n.raft.CommitIndex(),
		voters:      voters,
		isDrained:   func(id model.NodeID) bool { return n.recordOf(id).Draining },
		reports:     collectReports(ctx, voters, ask),
	}
}

// handOver makes one attempt to pass leadership to the successor.
func (h *handover) handOver(ctx context.Context, successor model.NodeID, reason handoverReason) {
	ctx, cancel := context.WithTimeout(ctx, 2*probeTimeout)
	defer cancel()

	h.node.handedOver.Store(&pastHandover{reason: reason, time: time.Now()})

	// An ordinary transfer first brings the successor up to date, but it needs Raft's main loop. If that loop is stuck on
	// the disk, or the log is stalled, the successor already has all entries that it can get.
	var err error
	switch {
	case h.node.cfg.Disk.Load().Waiting >= stuckTime:
		err = h.node.peers.call(ctx, successor, "take-over", struct{}{}, nil)
	case reason == logIsStalled:
		err = h.node.yieldTo(ctx, successor)
	default:
		err = h.members.transferHere(ctx, successor)
	}

	if err != nil && h.node.raft.Leading() {
		h.node.log.info("can't hand leadership over", successor, err)
		return
	}

	h.node.cfg.Logger.Warn("handing leadership to another node, because "+reasonTexts[reason], "peer", successor)
}

// contest compares the leader with the other voters, without I/O.
type contest struct {
	leader      model.NodeID
	term        uint64
	commitIndex uint64
	voters      []model.NodeID
	isDrained   func(model.NodeID) bool
	reports     map[model.NodeID]report // Voters that haven't responded have no entry.
}

// candidates returns the other voters that have responded, starting with the best.
func (c contest) candidates() []model.NodeID {
	candidates := slices.SortedFunc(maps.Keys(c.reports), func(a, b model.NodeID) int {
		return cmp.Or(
			cmp.Compare(c.reports[a].Traits.Rank(), c.reports[b].Traits.Rank()),
			cmp.Compare(c.cutOff(a), c.cutOff(b)),
			cmp.Compare(c.reports[b].LastIndex, c.reports[a].LastIndex),
			cmp.Compare(c.distance(a), c.distance(b)),
			cmp.Compare(a, b),
		)
	})
	candidates = slices.DeleteFunc(candidates, func(id model.NodeID) bool { return id == c.leader })

	// A leader that is waiting for its disk doesn't notice that it has been replaced.
	if slices.ContainsFunc(candidates, func(id model.NodeID) bool { return c.reports[id].Leads }) {
		return nil
	}

	return candidates
}

// decide returns the best voter among those that would do clearly better than the leader, and the reason.
func (c contest) decide() (successor model.NodeID, reason handoverReason) {
	for _, id := range c.candidates() {
		reason := c.advantageOf(id)
		if reason == cantWrite || reason > c.reports[id].HandedOver {
			return id, reason
		}
	}

	return "", noReason
}

// advantageOf says why a voter would be a clearly better leader. A voter that is worse by one criterion can't win
// by a less important one, or the two nodes would hand leadership back and forth.
//
// The cases therefore come in pairs, from the most important reason to the least. The first case of a pair rules the
// voter out for this reason and all later ones, and the second tests the reason itself.
func (c contest) advantageOf(id model.NodeID) handoverReason {
	leader := c.reports[c.leader]
	voter := c.reports[id]

	switch {
	// A leader that can't write stops all changes, so any voter that is able to lead is better.
	case !voter.canLead(c.commitIndex):
		return noReason
	case leader.WaitsForSpace || (leader.DiskHangs && c.outpacesLeader(id)):
		return cantWrite

	// A broken link stops the changes of only some nodes. That doesn't justify a successor that is about to give up its
	// vote, or one that would cut off even more nodes.
	case voter.Traits.NonVoter || c.cutOff(id) > c.cutOff(c.leader):
		return noReason
	case c.cutOff(id) < c.cutOff(c.leader):
		return linkIsBroken

	// A slow disk only delays changes. That doesn't justify a drained successor, which the operator is about to stop.
	case c.isDrained(id) || voter.Stopping:
		return noReason
	case c.outpacesLeader(id):
		return diskIsSlow

	// Distance costs the least. It doesn't justify a slower disk or a cache node, or overriding an operator's choice.
	case voter.hasSlowDisk() || voter.DiskWorst > leader.DiskLatency+diskMargin || voter.Traits.Cache:
		return noReason
	case c.distance(id) > 0 && peerstats.IsMuchFarther(c.distance(c.leader), c.distance(id)) && !c.wasRequested():
		return isFarAway
	}

	return noReason
}

// cutOff counts the voters that a node couldn't work with, because the link fails in at least one direction. For any
// node but the leader, a link that has only just recovered counts too.
func (c contest) cutOff(id model.NodeID) int {
	fails := func(l peerstats.Link) bool { return l.Silent || (l.Shaky && id != c.leader) }

	count := 0
	for _, other := range c.voters {
		if fails(c.reports[id].Links[other]) || fails(c.reports[other].Links[id]) {
			count++
		}
	}

	return count
}

// outpacesLeader reports whether a voter belongs to a majority whose disks are much faster than the leader's. Without
// such a majority, every commit would wait for a slow disk under any leader.
func (c contest) outpacesLeader(id model.NodeID) bool {
	leader := c.reports[c.leader]

	faster := 0
	for _, r := range c.reports {
		if leader.isMuchSlower(r) && r.canLead(c.commitIndex) {
			faster++
		}
	}

	return leader.isMuchSlower(c.reports[id]) && 2*faster > len(c.voters)
}

// distance returns the round-trip time in which a node reaches a majority, or 0 if that time is unknown.
func (c contest) distance(id model.NodeID) time.Duration {
	var distances []time.Duration
	for _, other := range c.voters {
		if l := c.reports[id].Links[other]; other != id && !l.Silent {
			distances = append(distances, l.Distance)
		}
	}
	slices.Sort(distances)

	needed := len(c.voters) / 2
	if needed == 0 || len(distances) < needed || distances[0] == 0 {
		return 0
	}

	return distances[needed-1]
}

// wasRequested reports whether an operator has chosen the leader, and may have good reasons to prefer a distant one.
func (c contest) wasRequested() bool {
	for _, r := range c.reports {
		if r.RequestedTerm == c.term {
			return true
		}
	}

	return false
}

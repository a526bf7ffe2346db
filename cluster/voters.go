package cluster

import (
	"slices"
	"time"

	"github.com/hashicorp/raft"

	"pier/internal/model"
)

// traits are the settings of a node that decide whether it votes. The zero value is a node without such settings.
type traits struct {
	Zone     string `json:",omitempty"`
	Cache    bool   `json:",omitempty"`
	NonVoter bool   `json:",omitempty"`
}

func traitsOf(record model.Node) traits {
	return traits{record.Zone, record.Capacity == 0, record.NonVoter}
}

func (c Config) traits() traits { return traits{c.Zone, c.Capacity == 0, c.NonVoter} }

// rank orders the candidates for leadership; the lowest is the best.
func (t traits) rank() int {
	switch {
	case t.NonVoter:
		return 2
	case t.Cache:
		return 1
	}
	return 0
}

// memberHealth is what the leader knows of a member.
type memberHealth struct {
	traits
	id          model.NodeID
	voter       bool
	self        bool
	address     string // in Raft's configuration; a placeholder if another node has taken it
	lastAddress string // the address at which the member last started, if it is recorded
	alive       bool
	aliveFor    time.Duration
	deadFor     time.Duration
	hasLog      bool // it has nearly all committed entries
	caughtUp    bool // it has the log, and would vote if asked
	recorded    bool // it has a record in the state
	away        bool
	draining    bool
	eligible    bool // it should have a vote if one is free, see markEligible
}

// action changes the cluster for one member.
type action struct {
	kind string // promote, demote, resign, retire, away, back
	id   model.NodeID
}

// decide returns the next action for what the leader sees. To move a vote, it first promotes a node, and then demotes
// another one, so that there are never too few voters. It moves the vote of a dead voter, of a voter that isn't
// eligible, and of a voter in a zone with too many. A demoted node stays a member, since it may only be restarting. A
// dead member is removed ("retire") when a node with an empty disk has taken its address.
func decide(members []memberHealth, maxVoters int, voterDelay, repairDelay time.Duration) (action, bool) {
	v := newVoterSet(members, maxVoters, voterDelay)
	dead := slices.DeleteFunc(slices.Clone(v.members), func(m memberHealth) bool { return m.self || !v.isDead(m) })

	for _, m := range dead {
		if canRetire(v.members, m) {
			return action{"retire", m.id}, true
		}
	}

	if m, ok := v.nextToPromote(); ok {
		return action{"promote", m.id}, true
	}

	for _, m := range dead {
		if m.voter && (v.voters > v.limit || !m.eligible) {
			return action{"demote", m.id}, true
		}
	}

	if next, ok := markAway(members, repairDelay); ok {
		return next, true
	}
	m, ok := v.nextToDemote()
	switch {
	case !ok:
		return action{}, false
	case m.self:
		return action{"resign", m.id}, true // the next leader demotes it
	}
	return action{"demote", m.id}, true
}

// voterSet compares the voters with those that the cluster should have.
type voterSet struct {
	members []memberHealth
	delay   time.Duration // see voterDelay
	limit   int           // see voterLimit

	voters    int            // that are eligible
	live      int            // those of them that aren't dead
	inZone    map[string]int // the live ones by zone
	maxInZone int            // the highest number in inZone
	settled   bool           // all voters are alive, and their settings are known
}

func newVoterSet(members []memberHealth, maxVoters int, delay time.Duration) voterSet {
	v := voterSet{members: markEligible(members, delay), delay: delay, inZone: make(map[string]int), settled: true}
	v.limit = voterLimit(v.members, maxVoters)
	for _, m := range v.members {
		v.settled = v.settled && (!m.voter || m.alive && m.recorded)
		if !m.voter || !m.eligible {
			continue
		}
		if v.voters++; !v.isDead(m) {
			v.live++
			v.inZone[m.zone()]++
			v.maxInZone = max(v.maxInZone, v.inZone[m.zone()])
		}
	}
	return v
}

func (v voterSet) isDead(m memberHealth) bool { return m.deadFor > v.delay }

// zone returns the member's zone. A member without one is a zone of its own.
func (m memberHealth) zone() string {
	if m.Zone == "" {
		return "/" + string(m.id)
	}
	return m.Zone
}

// nextToPromote returns a member that should get a vote now. It prefers the zone with the fewest voters.
func (v voterSet) nextToPromote() (best memberHealth, ok bool) {
	urgent := v.voters < v.limit && (v.voters < 3 || v.voters%2 == 0) // the number should be odd, and at least three
	for _, m := range v.members {
		if m.voter || !m.eligible || !m.alive || !m.caughtUp || m.draining {
			continue
		}
		if replacesVoter(v.members, m) {
			continue
		}

		// Each such move lowers the sum of the squares of inZone, so votes never move back and forth.
		spreads := v.settled && v.voters == v.limit && v.inZone[m.zone()]+1 < v.maxInZone
		due := urgent || m.aliveFor >= v.delay && (v.live < v.limit || spreads)
		if due && (!ok || v.inZone[m.zone()] < v.inZone[best.zone()]) {
			best, ok = m, true
		}
	}
	return best, ok
}

// nextToDemote returns a live voter that should lose its vote now.
func (v voterSet) nextToDemote() (memberHealth, bool) {
	for _, m := range v.members {
		unwanted := m.NonVoter || v.settled && !m.eligible
		crowded := v.settled && v.voters > v.limit && v.maxInZone > 1 && v.inZone[m.zone()] == v.maxInZone && !m.self
		if m.voter && (unwanted || crowded) && v.canSpare(m) {
			return m, true
		}
	}
	return memberHealth{}, false
}

// canSpare reports whether most of the other voters are alive and not drained, and one of those is eligible.
func (v voterSet) canSpare(voter memberHealth) bool {
	others, alive, successor := 0, 0, false
	for _, m := range v.members {
		if !m.voter || m.id == voter.id {
			continue
		}

		others++
		if m.alive && !m.draining {
			alive, successor = alive+1, successor || m.eligible
		}
	}
	return successor && 2*alive > others
}

// markEligible returns a copy of members in which eligible is set. A cache is eligible only as a tiebreaker, or if no
// other node may vote: it is often far away or switched off.
func markEligible(members []memberHealth, delay time.Duration) []memberHealth {
	members = slices.Clone(members)
	hasStorage := slices.ContainsFunc(members, func(m memberHealth) bool { return !m.NonVoter && !m.Cache })
	for i, m := range members {
		members[i].eligible = !m.NonVoter && (!m.Cache || !hasStorage)
	}
	// Two nodes, or two zones, need a third vote from elsewhere to survive the loss of one.
	nodes, zones := countEligible(members)
	breaksTie := func(m memberHealth) bool {
		return !m.eligible && !m.NonVoter && (nodes == 2 && len(zones) == 1 || len(zones) == 2 && zones[m.zone()] == 0)
	}
	for _, prefer := range []func(memberHealth) bool{
		func(m memberHealth) bool { return m.voter && m.deadFor <= delay },
		func(m memberHealth) bool { return m.alive && !m.draining },
		func(m memberHealth) bool { return m.voter },
	} {
		if i := slices.IndexFunc(members, func(m memberHealth) bool { return breaksTie(m) && prefer(m) }); i >= 0 {
			members[i].eligible = true
			break
		}
	}
	return members
}

// countEligible counts the eligible members, in all and by zone.
func countEligible(members []memberHealth) (nodes int, zones map[string]int) {
	zones = make(map[string]int)
	for _, m := range members {
		if m.eligible {
			nodes++
			zones[m.zone()]++
		}
	}
	return nodes, zones
}

// voterLimit returns how many members should vote. That is maxVoters, unless one zone would then have half of the
// votes, and fewer voters avoid that. For example, of four nodes in three zones only three vote.
func voterLimit(members []memberHealth, maxVoters int) int {
	nodes, zones := countEligible(members)
	largest := 0
	for _, n := range zones {
		largest = max(largest, n)
	}
	if len(zones) < 3 || maxVoters < 3 || largest == 1 {
		return maxVoters
	}
	for limit := min(nodes, maxVoters); ; limit-- { // ends at three voters, one in each of three zones
		seats := 0
		for _, n := range zones {
			seats += min(n, (limit-1)/2)
		}
		if seats >= limit {
			return limit
		}
	}
}

// firstVoters returns the voters of a new cluster. The first of the nodes forms it, so it always votes.
func firstVoters(nodes []hello, maxVoters int) map[model.NodeID]bool {
	var members []memberHealth
	for i, n := range nodes {
		members = append(members, memberHealth{traits: n.Traits, id: n.ID, voter: i == 0, alive: true, caughtUp: true})
	}

	return votersAfterPromotions(members, maxVoters)
}

// votersAfterPromotions returns the members that vote once the leader has made all promotions that are due.
func votersAfterPromotions(members []memberHealth, maxVoters int) map[model.NodeID]bool {
	members = slices.Clone(members)
	for {
		next, ok := newVoterSet(members, maxVoters, 0).nextToPromote()
		if !ok {
			break
		}

		i := slices.IndexFunc(members, func(m memberHealth) bool { return m.id == next.id })
		members[i].voter = true
	}

	voters := make(map[model.NodeID]bool)
	for _, m := range members {
		if m.voter {
			voters[m.id] = true
		}
	}

	return voters
}

// expectedHealth predicts, without asking other nodes, what the leader will see once its delays have passed and the
// live members have caught up.
func (n *node) expectedHealth() []memberHealth {
	records := make(map[model.NodeID]model.Node)
	for _, record := range n.Nodes() {
		records[record.ID] = record
	}

	servers, _ := n.raft.Committed()
	members := make([]memberHealth, len(servers))
	for i, server := range servers {
		id := model.NodeID(server.ID)
		record := records[id]
		members[i] = memberHealth{
			traits: traitsOf(record), id: id, self: id == n.id, voter: server.Suffrage == raft.Voter,
			address: string(server.Address), lastAddress: record.Cluster,
			alive: record.Up, caughtUp: record.Up, recorded: true, draining: record.Draining,
		}
		if !record.Up {
			members[i].deadFor = voterDelay
		}
	}

	return members
}

package cluster

import (
	"slices"
	"time"

	"github.com/hashicorp/raft"

	"pier/internal/model"
)

// traits are the settings that determine whether a node should vote. The zero value describes an ordinary storage node
// without a zone.
type traits struct {
	Zone     string `json:",omitempty"`
	Cache    bool   `json:",omitempty"`
	NonVoter bool   `json:",omitempty"`
}

func traitsOf(record model.Node) traits {
	return traits{Zone: record.Zone, Cache: record.Capacity == 0, NonVoter: record.NonVoter}
}

func (c Config) traits() traits {
	return traits{Zone: c.Zone, Cache: c.Capacity == 0, NonVoter: c.NonVoter}
}

// rank says how suitable a node is as the leader. A lower rank is better.
func (t traits) rank() int {
	switch {
	case t.NonVoter:
		return 2
	case t.Cache:
		return 1
	default:
		return 0
	}
}

// memberHealth is what the leader knows about a member when it decides who should vote.
type memberHealth struct {
	traits
	id          model.NodeID
	voter       bool
	self        bool
	address     string // the address in the Raft configuration; a placeholder if another node has taken it over
	lastAddress string // the address at which the member last started, or "" if it has no record

	alive    bool
	aliveFor time.Duration
	deadFor  time.Duration

	hasLog   bool // whether the member has applied nearly all committed entries
	caughtUp bool // whether the member has the log and is also ready to vote
	recorded bool // whether the member has a record in the replicated state
	away     bool // whether the member is marked as down for longer than the repair delay
	draining bool
	eligible bool // whether the member qualifies as a voter; set by markEligible
}

// action is a change that the leader makes to one member.
type action struct {
	kind string // "promote", "demote", "resign", "retire", "away" or "back"
	id   model.NodeID
}

// decide returns the next action that the leader should take, or false if there is nothing to do.
//
// A voter is replaced if it is dead, isn't eligible, or is in a zone with too many voters. The replacement is promoted
// before the old voter is demoted, so that there are never too few voters. A demoted node remains a member, because it
// may only be restarting. A dead member is removed ("retired") only after a node with an empty disk has taken over its
// address.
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
	if !ok {
		return action{}, false
	}
	if m.self {
		return action{"resign", m.id}, true // The leader steps down, and its successor demotes it.
	}

	return action{"demote", m.id}, true
}

// voterSet summarizes the current voters, so that they can be compared with the voters that the cluster should have.
type voterSet struct {
	members []memberHealth
	delay   time.Duration // how long a member must be alive to gain a vote, or dead to lose it
	limit   int           // how many voters the cluster should have; see voterLimit

	voters    int            // number of eligible voters
	live      int            // number of eligible voters that aren't dead
	inZone    map[string]int // number of live eligible voters in each zone
	maxInZone int            // the largest value in inZone
	settled   bool           // whether all voters are alive and have recorded their settings
}

func newVoterSet(members []memberHealth, maxVoters int, delay time.Duration) voterSet {
	v := voterSet{
		members: markEligible(members, delay),
		delay:   delay,
		inZone:  make(map[string]int),
		settled: true,
	}
	v.limit = voterLimit(v.members, maxVoters)

	for _, m := range v.members {
		if !m.voter {
			continue
		}
		if !m.alive || !m.recorded {
			v.settled = false
		}
		if !m.eligible {
			continue
		}

		v.voters++
		if !v.isDead(m) {
			v.live++
			v.inZone[m.zone()]++
			v.maxInZone = max(v.maxInZone, v.inZone[m.zone()])
		}
	}

	return v
}

func (v voterSet) isDead(m memberHealth) bool { return m.deadFor > v.delay }

// zone returns the member's zone. A member without a configured zone counts as a zone of its own.
func (m memberHealth) zone() string {
	if m.Zone == "" {
		return "/" + string(m.id)
	}

	return m.Zone
}

// nextToPromote returns a member that should become a voter now. It prefers the zone with the fewest voters.
func (v voterSet) nextToPromote() (best memberHealth, found bool) {
	for _, m := range v.members {
		isCandidate := !m.voter && m.eligible && m.alive && m.caughtUp && !m.draining
		if !isCandidate || replacesVoter(v.members, m) || !v.promotionIsDue(m) {
			continue
		}

		if !found || v.inZone[m.zone()] < v.inZone[best.zone()] {
			best = m
			found = true
		}
	}

	return best, found
}

// promotionIsDue reports whether the cluster would benefit from making the candidate a voter now.
func (v voterSet) promotionIsDue(candidate memberHealth) bool {
	// The number of voters should be odd and at least three. Until it is, candidates don't have to wait.
	urgent := v.voters < v.limit && (v.voters < 3 || v.voters%2 == 0)
	if urgent {
		return true
	}
	if candidate.aliveFor < v.delay {
		return false
	}

	// A vote moves only to a zone that has at least two voters fewer than the fullest zone. Each such move lowers the sum
	// of the squared voter counts, so votes never move back and forth.
	balancesZones := v.settled && v.voters == v.limit && v.inZone[candidate.zone()]+1 < v.maxInZone
	return v.live < v.limit || balancesZones
}

// nextToDemote returns a live voter that should lose its vote now.
func (v voterSet) nextToDemote() (memberHealth, bool) {
	tooManyVoters := v.settled && v.voters > v.limit

	for _, m := range v.members {
		unwanted := m.NonVoter || (v.settled && !m.eligible)
		inFullestZone := v.maxInZone > 1 && v.inZone[m.zone()] == v.maxInZone
		surplus := tooManyVoters && inFullestZone && !m.self

		if m.voter && (unwanted || surplus) && v.canSpare(m) {
			return m, true
		}
	}

	return memberHealth{}, false
}

// canSpare reports whether the cluster can do without a voter. A majority of the remaining voters must be alive and not
// drained, and at least one of those must be eligible, so that it can be the leader.
func (v voterSet) canSpare(voter memberHealth) bool {
	var remaining, available int
	hasEligible := false
	for _, m := range v.members {
		if !m.voter || m.id == voter.id {
			continue
		}

		remaining++
		if m.alive && !m.draining {
			available++
			hasEligible = hasEligible || m.eligible
		}
	}

	return hasEligible && 2*available > remaining
}

// markEligible returns a copy of members with the eligible field filled in. Cache nodes are often far away or switched
// off, so a cache node is eligible only as a tiebreaker, or if no storage node may vote.
func markEligible(members []memberHealth, delay time.Duration) []memberHealth {
	members = slices.Clone(members)

	storageMayVote := slices.ContainsFunc(members, func(m memberHealth) bool { return !m.NonVoter && !m.Cache })
	for i, m := range members {
		members[i].eligible = !m.NonVoter && (!m.Cache || !storageMayVote)
	}

	if i := findTiebreaker(members, delay); i >= 0 {
		members[i].eligible = true
	}

	return members
}

// findTiebreaker returns the index of a cache node that should vote as a tiebreaker, or -1. A cluster of two nodes or
// two zones needs a third vote from elsewhere to tolerate the loss of either one.
func findTiebreaker(members []memberHealth, delay time.Duration) int {
	nodes, zones := countEligible(members)
	breaksTie := func(m memberHealth) bool {
		isThirdNode := nodes == 2 && len(zones) == 1
		isThirdZone := len(zones) == 2 && zones[m.zone()] == 0
		return !m.eligible && !m.NonVoter && (isThirdNode || isThirdZone)
	}

	// The current tiebreaker keeps its vote, unless it is dead and a live node can take over.
	preferences := []func(memberHealth) bool{
		func(m memberHealth) bool { return m.voter && m.deadFor <= delay },
		func(m memberHealth) bool { return m.alive && !m.draining },
		func(m memberHealth) bool { return m.voter },
	}
	for _, preferred := range preferences {
		for i, m := range members {
			if breaksTie(m) && preferred(m) {
				return i
			}
		}
	}

	return -1
}

// countEligible returns the number of eligible members, both in total and per zone.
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

// voterLimit returns how many members should vote. That is normally maxVoters, but the limit is lowered where that
// prevents any single zone from holding half of the votes. For example, with four nodes in three zones, only three
// nodes vote.
func voterLimit(members []memberHealth, maxVoters int) int {
	nodes, zones := countEligible(members)

	largestZone := 0
	for _, size := range zones {
		largestZone = max(largestZone, size)
	}
	if len(zones) < 3 || maxVoters < 3 || largestZone == 1 {
		return maxVoters
	}

	// The loop never goes below a limit of three, because each of three zones can supply one voter.
	for limit := min(nodes, maxVoters); ; limit-- {
		maxPerZone := (limit - 1) / 2
		available := 0
		for _, size := range zones {
			available += min(size, maxPerZone)
		}

		if available >= limit {
			return limit
		}
	}
}

// firstVoters chooses the voters of a new cluster. nodes[0] is the node that forms the cluster, so it always votes.
func firstVoters(nodes []hello, maxVoters int) map[model.NodeID]bool {
	var members []memberHealth
	for i, n := range nodes {
		members = append(members, memberHealth{traits: n.Traits, id: n.ID, voter: i == 0, alive: true, caughtUp: true})
	}

	return votersAfterPromotions(members, maxVoters)
}

// votersAfterPromotions returns the members that will be voters once the leader has made all pending promotions.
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

// expectedHealth predicts how the leader will see the members once voterDelay has passed and the live members have
// caught up. It uses only local information.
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
			traits:      traitsOf(record),
			id:          id,
			self:        id == n.id,
			voter:       server.Suffrage == raft.Voter,
			address:     string(server.Address),
			lastAddress: record.Cluster,
			alive:       record.Up,
			caughtUp:    record.Up,
			recorded:    true,
			draining:    record.Draining,
		}
		if !record.Up {
			members[i].deadFor = voterDelay
		}
	}

	return members
}

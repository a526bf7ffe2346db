package health

import (
	"slices"
	"time"

	"pier/internal/model"
	"pier/internal/peerstats"
)

// VoterDelay is how long a node must be alive before it becomes a voter, and how long a voter must be dead before it is
// replaced. A new node doesn't have to wait while the number of voters is even or less than three.
const VoterDelay = 10 * time.Second

// Traits are the settings that determine whether a node should vote. The zero value describes an ordinary storage node
// without a zone.
type Traits struct {
	Zone     string `json:",omitempty"`
	Cache    bool   `json:",omitempty"`
	NonVoter bool   `json:",omitempty"`
}

// Rank says how suitable a node is as the leader. A lower rank is better.
func (t Traits) Rank() int {
	switch {
	case t.NonVoter:
		return 2
	case t.Cache:
		return 1
	default:
		return 0
	}
}

// Observation is what the leader knows about a member when it decides who should vote.
type Observation struct {
	Traits
	ID          model.NodeID
	Voter       bool
	Self        bool
	Address     string // the address in the Raft configuration; a placeholder if another node has taken it over
	LastAddress string // the address at which the member last started, or "" if it has no record

	Alive    bool
	AliveFor time.Duration
	DeadFor  time.Duration

	HasLog   bool // whether the member has applied nearly all committed entries
	CaughtUp bool // whether the member has the log and is also ready to vote
	Recorded bool // whether the member has a record in the replicated state
	Away     bool // whether the member is marked as down for longer than the repair delay
	Draining bool

	eligible bool // whether the member qualifies as a voter; set by markEligible
}

// AddRecord fills in what the member's record in the replicated state says about it.
func (m *Observation) AddRecord(record model.Node) {
	m.Recorded = true
	m.Away = record.Away
	m.Draining = record.Draining
	m.LastAddress = record.Cluster
	m.Traits = Traits{Zone: record.Zone, Cache: record.Capacity == 0, NonVoter: record.NonVoter}
}

// IsSilentToMajority reports whether the probes of a majority of the other voters find a member silent. links returns
// a voter's link to that member, or the zero value for a voter without a report, which abstains. The member's own vote
// doesn't count, so losing that vote doesn't change the result.
func IsSilentToMajority(id model.NodeID, voters []model.NodeID, links func(voter model.NodeID) peerstats.Link) bool {
	var others, silent int
	for _, voter := range voters {
		if voter != id {
			others++
		}
		if links(voter).Silent {
			silent++
		}
	}

	return 2*silent > others
}

// Action is a change that the leader makes to one member.
type Action struct {
	Kind ActionKind
	ID   model.NodeID
}

// ActionKind says what an Action does.
type ActionKind string

// These are the changes that the leader makes by itself.
const (
	Promote  ActionKind = "promote" // Give the member a vote.
	Demote   ActionKind = "demote"  // Take the member's vote away.
	Resign   ActionKind = "resign"  // Hand leadership to one of the EligibleVoters.
	Retire   ActionKind = "retire"  // Remove a dead member that another node has replaced.
	MarkAway ActionKind = "away"    // Make other nodes replace the member's replicas.
	MarkBack ActionKind = "back"    // Place blobs on the member again.
)

// NextAction returns the next action that the leader should take, or false if there is nothing to do.
//
// A voter is replaced if it is dead, isn't eligible, or is in a zone with too many voters. The replacement is promoted
// before the old voter is demoted, so that there are never too few voters. A demoted node remains a member, because it
// may only be restarting. A dead member is removed ("retired") only after a node with an empty disk has taken over its
// address.
func NextAction(members []Observation, maxVoters int, repairDelay time.Duration) (Action, bool) {
	v := newVoterSet(members, maxVoters, VoterDelay)
	dead := slices.DeleteFunc(slices.Clone(v.members), func(m Observation) bool { return m.Self || !v.isDead(m) })

	for _, m := range dead {
		if canRetire(v.members, m) {
			return Action{Retire, m.ID}, true
		}
	}

	if m, ok := v.nextToPromote(); ok {
		return Action{Promote, m.ID}, true
	}

	for _, m := range dead {
		if m.Voter && (v.voters > v.limit || !m.eligible) {
			return Action{Demote, m.ID}, true
		}
	}

	if next, ok := nextMark(members, repairDelay); ok {
		return next, true
	}

	m, ok := v.nextToDemote()
	if !ok {
		return Action{}, false
	}
	if m.Self {
		return Action{Resign, m.ID}, true // The leader steps down, and its successor demotes it.
	}

	return Action{Demote, m.ID}, true
}

// nextMark looks for a member whose "away" mark needs to change. A member is marked as away after it has been down for
// repairDelay, which makes other nodes replace its replicas. The mark is cleared when the member comes back.
func nextMark(members []Observation, repairDelay time.Duration) (Action, bool) {
	for _, m := range members {
		if !m.Recorded {
			continue
		}

		if !m.Away && m.DeadFor > repairDelay {
			return Action{MarkAway, m.ID}, true
		}
		if m.Away && m.Alive {
			return Action{MarkBack, m.ID}, true
		}
	}

	return Action{}, false
}

// voterSet summarizes the current voters, so that they can be compared with the voters that the cluster should have.
type voterSet struct {
	members []Observation
	delay   time.Duration // how long a member must be alive to gain a vote, or dead to lose it
	limit   int           // how many voters the cluster should have; see voterLimit

	voters    int            // number of eligible voters
	live      int            // number of eligible voters that aren't dead
	inZone    map[string]int // number of live eligible voters in each zone
	maxInZone int            // the largest value in inZone
	settled   bool           // whether all voters are alive and have recorded their settings
}

func newVoterSet(members []Observation, maxVoters int, delay time.Duration) voterSet {
	v := voterSet{
		members: markEligible(members, delay),
		delay:   delay,
		inZone:  make(map[string]int),
		settled: true,
	}
	v.limit = voterLimit(v.members, maxVoters)

	for _, m := range v.members {
		if !m.Voter {
			continue
		}
		if !m.Alive || !m.Recorded {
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

func (v voterSet) isDead(m Observation) bool { return m.DeadFor > v.delay }

// zone returns the member's zone. A member without a configured zone counts as a zone of its own.
func (m Observation) zone() string {
	if m.Zone == "" {
		return "/" + string(m.ID)
	}

	return m.Zone
}

// nextToPromote returns a member that should become a voter now. It prefers the zone with the fewest voters.
func (v voterSet) nextToPromote() (best Observation, found bool) {
	for _, m := range v.members {
		isCandidate := !m.Voter && m.eligible && m.Alive && m.CaughtUp && !m.Draining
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
func (v voterSet) promotionIsDue(candidate Observation) bool {
	// The number of voters should be odd and at least three. Until it is, candidates don't have to wait.
	urgent := v.voters < v.limit && (v.voters < 3 || v.voters%2 == 0)
	if urgent {
		return true
	}
	if candidate.AliveFor < v.delay {
		return false
	}

	// A vote moves only to a zone that has at least two voters fewer than the fullest zone. Each such move lowers the sum
	// of the squared voter counts, so votes never move back and forth.
	balancesZones := v.settled && v.voters == v.limit && v.inZone[candidate.zone()]+1 < v.maxInZone
	return v.live < v.limit || balancesZones
}

// nextToDemote returns a live voter that should lose its vote now.
func (v voterSet) nextToDemote() (Observation, bool) {
	tooManyVoters := v.settled && v.voters > v.limit

	for _, m := range v.members {
		unwanted := m.NonVoter || (v.settled && !m.eligible)
		inFullestZone := v.maxInZone > 1 && v.inZone[m.zone()] == v.maxInZone
		surplus := tooManyVoters && inFullestZone && !m.Self

		if m.Voter && (unwanted || surplus) && v.canSpare(m) {
			return m, true
		}
	}

	return Observation{}, false
}

// canSpare reports whether the cluster can do without a voter. A majority of the remaining voters must be alive and not
// drained, and at least one of those must be eligible, so that it can be the leader.
func (v voterSet) canSpare(voter Observation) bool {
	var remaining, available int
	hasEligible := false
	for _, m := range v.members {
		if !m.Voter || m.ID == voter.ID {
			continue
		}

		remaining++
		if m.Alive && !m.Draining {
			available++
			hasEligible = hasEligible || m.eligible
		}
	}

	return hasEligible && 2*available > remaining
}

// EligibleVoters returns the current voters that qualify to keep their vote.
func EligibleVoters(members []Observation) []model.NodeID {
	var ids []model.NodeID
	for _, m := range markEligible(members, VoterDelay) {
		if m.Voter && m.eligible {
			ids = append(ids, m.ID)
		}
	}

	return ids
}

// markEligible returns a copy of members with the eligible field filled in. Cache nodes are often far away or switched
// off, so a cache node is eligible only as a tiebreaker, or if no storage node may vote.
func markEligible(members []Observation, delay time.Duration) []Observation {
	members = slices.Clone(members)

	storageMayVote := slices.ContainsFunc(members, func(m Observation) bool { return !m.NonVoter && !m.Cache })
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
func findTiebreaker(members []Observation, delay time.Duration) int {
	nodes, zones := countEligible(members)
	breaksTie := func(m Observation) bool {
		isThirdNode := nodes == 2 && len(zones) == 1
		isThirdZone := len(zones) == 2 && zones[m.zone()] == 0
		return !m.eligible && !m.NonVoter && (isThirdNode || isThirdZone)
	}

	// The current tiebreaker keeps its vote, unless it is dead and a live node can take over.
	preferences := []func(Observation) bool{
		func(m Observation) bool { return m.Voter && m.DeadFor <= delay },
		func(m Observation) bool { return m.Alive && !m.Draining },
		func(m Observation) bool { return m.Voter },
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
func countEligible(members []Observation) (nodes int, zones map[string]int) {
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
func voterLimit(members []Observation, maxVoters int) int {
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

// VotersAfterPromotions returns the members that will be voters once the leader has made all pending promotions.
func VotersAfterPromotions(members []Observation, maxVoters int) map[model.NodeID]bool {
	members = slices.Clone(members)
	for {
		next, ok := newVoterSet(members, maxVoters, 0).nextToPromote()
		if !ok {
			break
		}

		i := slices.IndexFunc(members, func(m Observation) bool { return m.ID == next.ID })
		members[i].Voter = true
	}

	voters := make(map[model.NodeID]bool)
	for _, m := range members {
		if m.Voter {
			voters[m.ID] = true
		}
	}

	return voters
}

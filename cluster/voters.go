package cluster

import (
	"slices"
	"time"

	"pier/internal/model"
)

// memberHealth is what the leader knows of a member.
type memberHealth struct {
	id       model.NodeID
	voter    bool
	self     bool
	address  string
	alive    bool
	aliveFor time.Duration
	deadFor  time.Duration
	caughtUp bool
	recorded bool // it has a record in the state
	away     bool
	draining bool
}

// action changes the cluster for one member.
type action struct {
	kind string // promote, demote, retire, away, back
	id   model.NodeID
}

// decide returns the next action for what the leader sees. To replace a dead voter, it promotes another node, even if
// there are maxVoters already. It demotes a dead voter only while there are more than maxVoters. The demoted node stays
// a member, since it may only be restarting. A dead member is removed ("retire") when a node with an empty disk has
// taken its address.
func decide(members []memberHealth, maxVoters int, voterDelay, repairDelay time.Duration) (action, bool) {
	voters, dead := 0, 0
	for _, m := range members {
		if m.voter {
			voters++
			if m.deadFor > voterDelay {
				dead++
			}
		}
	}
	for _, m := range members {
		suitable := !m.voter && m.alive && m.caughtUp && !m.draining
		urgent := voters < 3 || voters%2 == 0 // there should be an odd number of voters, at least three
		if suitable && (voters < maxVoters && urgent || m.aliveFor >= voterDelay && (voters < maxVoters || dead > 0)) {
			return action{"promote", m.id}, true
		}
	}
	for _, m := range members {
		if m.self || m.deadFor <= voterDelay {
			continue
		}
		if hasReplacement(members, m) {
			return action{"retire", m.id}, true
		}
		if m.voter && voters > maxVoters {
			return action{"demote", m.id}, true
		}
	}
	return markAway(members, repairDelay)
}

// hasReplacement reports whether a live node has taken a member's address, and votes if the member does. If several
// nodes have taken the address one after the other, the last one counts. The oldest member is retired first: each
// member's address names the next node, and this chain must stay complete.
func hasReplacement(members []memberHealth, m memberHealth) bool {
	for _, other := range members {
		if next, ok := successor(other.address); ok && next == m.id {
			return false
		}
	}
	last := m
	for range members {
		next, ok := successor(last.address)
		if !ok {
			break
		}
		i := slices.IndexFunc(members, func(o memberHealth) bool { return o.id == next })
		if i < 0 {
			return false
		}
		last = members[i]
	}
	return last.id != m.id && last.alive && (last.voter || !m.voter)
}

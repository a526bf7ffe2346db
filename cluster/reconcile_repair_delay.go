package cluster

import (
	"time"
)

// markAway looks for a member whose "away" mark needs to change. A member is marked as away after it has been down for
// repairDelay, which makes other nodes replace its replicas. The mark is cleared when the member comes back.
func markAway(members []memberHealth, repairDelay time.Duration) (action, bool) {
	for _, m := range members {
		if !m.recorded {
			continue
		}

		if !m.away && m.deadFor > repairDelay {
			return action{"away", m.id}, true
		}
		if m.away && m.alive {
			return action{"back", m.id}, true
		}
	}

	return action{}, false
}

package fsm

import (
	"bytes"
	"math"
	"sort"
	"strings"

	"github.com/vmihailenco/msgpack/v5"
	bolt "go.etcd.io/bbolt"

	"pier/internal/pattern"
)

// The state keeps the latest MaxEvents events. From level 3 on, a registry with teams keeps as many old events in
// addition, and discards those of the busiest teams first. The repositories outside all namespaces count as one team.
//
// For each team, tableMeta holds the sequence number of its newest discarded event, so that a reader can tell whether
// it has missed anything.

// trimInterval is the number of events after which old ones are discarded. Doing that in batches spares each push the
// upkeep of an index.
const trimInterval = 5000

func droppedEventsKey(team pattern.Namespace) []byte { return key("droppedEvents", string(team)) }

// newestOldEvent returns the sequence number that precedes the latest MaxEvents events.
func newestOldEvent(last uint64) uint64 { return max(last, MaxEvents) - MaxEvents }

// EventRange says which events the state has, among those that follow a reader's position.
type EventRange struct {
	// Last is the sequence number of the newest event, or 0 if there are no events.
	Last uint64

	dropped map[pattern.Namespace]uint64
}

func eventRange(tx *bolt.Tx, after uint64) EventRange {
	stored := EventRange{Last: readNumber(tx, keyLastEvent)}

	if storedLevel(tx) < levelAccounting {
		stored.dropped = map[pattern.Namespace]uint64{"": newestOldEvent(stored.Last)}
	} else if after < newestOldEvent(stored.Last) {
		stored.dropped = droppedEvents(tx)
	}

	return stored
}

func droppedEvents(tx *bolt.Tx) map[pattern.Namespace]uint64 {
	dropped := make(map[pattern.Namespace]uint64)
	for _, team := range keysBelow[pattern.Namespace](tx, tableMeta, droppedEventsKey(""), math.MaxInt) {
		dropped[team] = readNumber(tx, droppedEventsKey(team))
	}
	return dropped
}

// CompleteAfter returns the sequence number after which the state has all events of the repositories whose names begin
// with one of the prefixes.
func (r EventRange) CompleteAfter(prefixes ...string) uint64 {
	var newest uint64
	for _, text := range prefixes {
		newest = max(newest, r.dropped[pattern.Innermost(r.dropped, text)])

		for team, sequence := range r.dropped {
			if strings.HasPrefix(string(team), text) {
				newest = max(newest, sequence)
			}
		}
	}
	return newest
}

// CountDiscardedEvents counts the discarded events whose sequence numbers are greater than after, and at most through.
// It fails only if the state can't be read.
func (s *State) CountDiscardedEvents(after, through uint64) (uint64, error) {
	return s.query(func(tx *bolt.Tx) (uint64, error) {
		count := max(through, after) - after

		err := Scan{After: after}.walk(tx.Bucket(tableEvents), nil, func(sequence uint64, _ []byte) (bool, error) {
			if sequence <= through {
				count--
			}
			return sequence < through, nil
		})
		return count, err
	})
}

// trimEvents discards old events after a new one has been stored.
func (c *change) trimEvents() {
	switch {
	case c.lastEvent <= MaxEvents:
	case storedLevel(c.tx) < levelAccounting:
		c.del(tableEvents, number(newestOldEvent(c.lastEvent)))
	case c.lastEvent%trimInterval == 0:
		c.trimBusiestTeams()
	}
}

func (c *change) trimBusiestTeams() {
	dropped := c.takeDroppedEvents()
	old := c.oldEventsByTeam(dropped)

	share := 0
	if hasTeams := len(dropped) > 1; hasTeams {
		share = fairShare(old)
	}

	for team, sequences := range old {
		for _, sequence := range sequences[:max(len(sequences)-share, 0)] {
			// A rename also concerns the team of the new name.
			var event eventRecord
			if c.getRecord(tableEvents, number(sequence), &event) && event.To != "" {
				other := pattern.Innermost(dropped, string(event.To))
				dropped[other] = max(dropped[other], sequence)
			}

			dropped[team] = max(dropped[team], sequence)
			c.del(tableEvents, number(sequence))
			c.del(tableAudit, auditKey(auditEvents, number(sequence)))
		}
	}

	for team, sequence := range dropped {
		c.putNumber(droppedEventsKey(team), sequence)
	}
}

// takeDroppedEvents removes the stored numbers of the newest discarded events, and returns those for the current teams.
// When a namespace is created or removed, the team that takes over its repositories inherits the number.
func (c *change) takeDroppedEvents() map[pattern.Namespace]uint64 {
	before := droppedEvents(c.tx)
	now := map[pattern.Namespace]uint64{"": 0}

	for _, k := range keysBelow[string](c.tx, tableGrants, nil, math.MaxInt) {
		if _, owned, isOwner := strings.Cut(k, separator+"owner"+separator); isOwner {
			now[pattern.Namespace(strings.TrimSuffix(owned, "/**"))] = before[pattern.Innermost(before, owned)]
		}
	}

	for team, sequence := range before {
		heir := pattern.Innermost(now, string(team.Pattern()))
		now[heir] = max(now[heir], sequence)
		c.del(tableMeta, droppedEventsKey(team))
	}

	return now
}

// oldEventsByTeam returns the sequence numbers of the events that precede the latest MaxEvents, oldest first.
func (c *change) oldEventsByTeam(teams map[pattern.Namespace]uint64) map[pattern.Namespace][]uint64 {
	old := make(map[pattern.Namespace][]uint64)

	// No namespace needs more of a name than this, and a name can have over a hundred segments.
	longest := 0
	for team := range teams {
		longest = max(longest, len(team)+1)
	}

	var record bytes.Reader
	decoder := msgpack.NewDecoder(&record)

	c.noteError(Scan{}.walk(c.tx.Bucket(tableEvents), nil, func(sequence uint64, v []byte) (bool, error) {
		record.Reset(v)
		if _, err := decoder.DecodeArrayLen(); err != nil {
			return false, err
		}

		// Decoding only the first fields is several times as fast.
		var event eventRecord
		var repo string
		err := decoder.DecodeMulti(&event.Type, &event.Time, &event.By, &repo)

		team := pattern.Innermost(teams, repo[:min(len(repo), longest)])
		old[team] = append(old[team], sequence)
		return sequence < newestOldEvent(c.lastEvent), err
	}))

	return old
}

// fairShare returns the largest number of old events that each team can keep, so that they keep MaxEvents together.
func fairShare(old map[pattern.Namespace][]uint64) int {
	return sort.Search(MaxEvents, func(share int) bool {
		total := 0
		for _, sequences := range old {
			total += min(len(sequences), share+1)
		}
		return total > MaxEvents
	})
}

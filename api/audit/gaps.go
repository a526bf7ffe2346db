package audit

import (
	"bytes"
	"encoding/json"
	"math"
	"strconv"
	"time"

	"pier/api/client"
	"pier/fsm"
)

// replicatedGaps lists what the state has dropped, and the nodes whose logs are gone.
func replicatedGaps(state *fsm.State, q query) ([]client.AuditGap, error) {
	stats, err := state.AuditStats()
	if err != nil {
		return nil, err
	}

	var gaps []client.AuditGap
	for _, node := range stats.Former {
		gaps = append(gaps, client.AuditGap{Reason: client.GapNodeGone, Node: node.Name, Until: fsm.FromMillis(node.Time)})
	}

	if q.Only != "" && q.Only != kindNames[change] {
		return gaps, nil
	}

	for _, drop := range stats.Drops {
		if q.namespaces.overlaps(drop.Scope) {
			gaps = append(gaps, client.AuditGap{
				Reason: client.GapRecords,
				Class:  drop.Class,
				Scope:  drop.Scope,
				Until:  fsm.FromMillis(drop.Time),
			})
		}
	}

	_, stored, err := state.Events(0, 0)
	if err != nil {
		return nil, err
	}

	var filter fsm.EventFilter
	for _, namespace := range q.namespaces {
		filter.Repositories = append(filter.Repositories, string(namespace.Pattern()))
	}

	lastDropped := stored.CompleteAfter(filter.Prefixes()...)
	oldest, _, err := state.Events(lastDropped, 1)
	if lastDropped > 0 && len(oldest) > 0 {
		gaps = append(gaps, client.AuditGap{Reason: client.GapEvents, Until: oldest[0].Time})
	}

	return gaps, err
}

// sequenceOf returns the sequence number of an encoded line without decoding the rest, or 0 if the line is corrupt.
func sequenceOf(encoded []byte) uint64 {
	digits, _, _ := bytes.Cut(bytes.TrimPrefix(encoded, []byte(`{"seq":`)), []byte(","))
	sequence, _ := strconv.ParseUint(string(digits), 10, 64)
	return sequence
}

// fileGap caches the result of completeSince until the next compaction.
type fileGap struct {
	compactions uint64
	until       time.Time
}

// completeSince returns the time of the line that follows the last gap in the file's sequence numbers, or the zero time
// if no line is missing.
func (f *file) completeSince() (time.Time, error) {
	compactions := f.compactions.Load()
	if cached := f.gap.Load(); cached != nil && cached.compactions == compactions {
		return cached.until, nil
	}

	var previous uint64
	var afterGap []byte
	err := f.scan(0, math.MaxInt64, func(encoded []byte) error {
		sequence := sequenceOf(encoded)
		if sequence > previous+1 {
			afterGap = append(afterGap[:0], encoded...)
		}

		previous = max(previous, sequence)
		return nil
	})
	if err != nil {
		return time.Time{}, err
	}

	var line client.AuditLine
	_ = json.Unmarshal(afterGap, &line) // Without a gap, the time stays zero.

	f.gap.Store(&fileGap{compactions: compactions, until: line.Time})
	return line.Time, nil
}

package audit

import (
	"encoding/json"
	"slices"
	"time"

	"pier/api/client"
	"pier/fsm"
	"pier/internal/model"
)

// Start returns the cursor that precedes all entries of a cluster with the given nodes.
func Start(nodes []model.Node) string {
	cursor := position{sourceRecords: 0, sourceEvents: 0}
	for _, node := range nodes {
		cursor[string(node.ID)] = 0
	}
	return cursor.String()
}

// memoryPerLine is about how many bytes a line takes while it is collected, merged and encoded.
const memoryPerLine = 1 << 10

// Memory estimates how many bytes it takes to answer a request in a cluster with the given number of nodes. Each node
// and both replicated sources may contribute a full page to Merge.
func Memory(r client.AuditRequest, nodes int) int64 {
	lines := min(max(r.Limit, defaultLimit), maxLimit)
	return int64(lines) * int64(nodes+2) * memoryPerLine
}

// Merge combines the replicated records and events with the pages that the nodes have returned for a request, which it
// modifies. The result is ordered by time, and has each change once. The cursor doesn't advance for a node that didn't
// respond, so a later page will contain that node's lines.
//
// Merge returns an *apierr.Error if the request is invalid, and also fails if the state can't be read.
func Merge(state *fsm.State, r client.AuditRequest, nodes []client.AuditPage) (client.AuditPage, error) {
	q, cursor, err := parse(r)
	if err != nil {
		return client.AuditPage{}, err
	}

	q.resets, err = ReadResets(state, r)
	if err != nil {
		return client.AuditPage{}, err
	}

	// A node that lags behind, or runs an older version, may not have known of a reset.
	for i := range nodes {
		isHidden := func(line client.AuditLine) bool { return q.isOfEarlierTeam(line, sourceNode) }
		nodes[i].Lines = slices.DeleteFunc(nodes[i].Lines, isHidden)
	}

	records, err := readSource(state, sourceRecords, q, cursor)
	if err != nil {
		return client.AuditPage{}, err
	}

	events, err := readSource(state, sourceEvents, q, cursor)
	if err != nil {
		return client.AuditPage{}, err
	}

	records.Gaps, err = replicatedGaps(state, q)
	if err != nil {
		return client.AuditPage{}, err
	}

	if err := matchEvents(state, nodes, events.Lines); err != nil {
		return client.AuditPage{}, err
	}

	merged := combine(q, cursor, []client.AuditPage{records, events}, nodes)
	return q.namespaces.redactPage(merged), nil
}

func combine(q query, cursor position, replicated, nodes []client.AuditPage) client.AuditPage {
	pages := slices.Concat(replicated, nodes)
	if q.follow {
		align(pages)
	}

	merged := client.AuditPage{Lines: []client.AuditLine{}}
	for i, page := range pages {
		if isNode := i >= len(replicated); isNode {
			page.Lines = slices.DeleteFunc(page.Lines, func(line client.AuditLine) bool { return line.Replicated })
		}

		merged.Lines = append(merged.Lines, page.Lines...)
		merged.Unreachable = append(merged.Unreachable, page.Unreachable...)
		merged.WithoutPulls = append(merged.WithoutPulls, page.WithoutPulls...)
		merged.Gaps = append(merged.Gaps, page.Gaps...)
		merged.More = merged.More || page.More

		// Decoding into the existing map updates the entry of the page's source, and keeps the other entries.
		_ = json.Unmarshal([]byte(page.Next), &cursor)
	}

	merged.Next = cursor.String()
	merged.Gaps = slices.DeleteFunc(merged.Gaps, func(gap client.AuditGap) bool { return gap.Until.Before(q.Since) })

	slices.SortStableFunc(merged.Lines, compareTimes)
	if !q.follow && len(merged.Lines) > q.limit {
		merged.Lines = slices.Clone(lastLines(merged.Lines, q.limit)) // The copy lets the older lines be freed.
		merged.More = true
	}

	return merged
}

func compareTimes(a, b client.AuditLine) int { return a.Time.Compare(b.Time) }

// align ends all pages at the time at which the first full page ends, so that a client that reads page after page gets
// the lines of all sources in order.
func align(pages []client.AuditPage) {
	var ends []time.Time
	for _, page := range pages {
		if page.More && len(page.Lines) > 0 {
			ends = append(ends, slices.MaxFunc(page.Lines, compareTimes).Time)
		}
	}
	if len(ends) == 0 {
		return
	}
	end := slices.MinFunc(ends, time.Time.Compare)

	for i, page := range pages {
		cut := slices.IndexFunc(page.Lines, func(line client.AuditLine) bool { return line.Time.After(end) })
		if cut < 0 {
			continue
		}

		var next position
		_ = json.Unmarshal([]byte(page.Next), &next)
		for source := range next {
			next[source] = page.Lines[cut].Seq - 1
		}

		pages[i].Lines = page.Lines[:cut]
		pages[i].Next = next.String()
	}
}

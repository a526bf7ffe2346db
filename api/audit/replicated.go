package audit

import (
	"cmp"
	"encoding/json"
	"net/http"
	"slices"
	"time"

	"pier/api/client"
	"pier/fsm"
)

// These are the keys of the two replicated sources in a position. Node IDs contain no slash.
const (
	sourceRecords = "/records"
	sourceEvents  = "/events"
)

// These are the actions that events stand for.
const (
	actionPush              = "PUT manifest"
	actionDelete            = "DELETE manifest"
	actionSetTags           = "POST " + client.Prefix + "/tag/set"
	actionDeleteImages      = "POST " + client.Prefix + "/images/delete"
	actionDeleteRepository  = "POST " + client.Prefix + "/repository/delete"
	actionRenameRepository  = "POST " + client.Prefix + "/repository/rename"
	actionRestoreRepository = "POST " + client.Prefix + "/repository/restore"
)

// collector gathers one page from a replicated source.
type collector struct {
	query
	source string
	page   client.AuditPage
	size   int
}

// add considers a line for the page, and reports whether the scan should continue.
func (c *collector) add(line client.AuditLine) bool {
	lineKind := change
	if line.Status >= http.StatusBadRequest {
		lineKind = refusal
	}

	isWantedKind := c.Only == "" || c.Only == kindNames[lineKind]
	if !isWantedKind || !c.matches(line) || c.isOfEarlierTeam(line, c.source) {
		return true
	}

	if len(c.page.Lines) == c.limit || (c.follow && c.size > followBytes) {
		c.page.More = true
		return false
	}

	line.Replicated = true
	c.size += len(line.Target)
	c.page.Lines = append(c.page.Lines, c.shorten(line))
	return true
}

// readSource returns the page of sourceRecords or sourceEvents.
func readSource(state *fsm.State, source string, q query, cursor position) (client.AuditPage, error) {
	c := collector{query: q, source: source}
	after, isKnown := cursor[source]
	scan := fsm.Scan{Backward: !q.follow, After: after}

	// As with a node, following starts at the end of a source that the cursor doesn't know.
	wanted := !q.follow || isKnown

	var last uint64
	var err error
	if source == sourceEvents {
		wanted = wanted && (q.Only == "" || q.Only == kindNames[change])
		last, err = state.ScanUnauditedEvents(scan, func(event fsm.Event) bool {
			return wanted && c.add(lineOfEvent(event))
		})
	} else {
		last, err = state.ScanAuditRecords(scan, func(sequence uint64, record fsm.AuditRecord) bool {
			return wanted && (!q.mayMatch(record.Body) || c.add(lineOfRecord(sequence, record)))
		})
	}

	if !q.follow {
		slices.Reverse(c.page.Lines)
	} else if c.page.More {
		last = c.page.Lines[len(c.page.Lines)-1].Seq
	}

	c.page.Next = position{source: last}.String()
	return c.page, err
}

// uniqueTime adds less than a millisecond to a time from the state. One command can cause thousands of entries, and a
// client that pages by time would otherwise skip some of them.
func uniqueTime(t time.Time, sequence uint64) time.Time {
	return t.Add(time.Duration(sequence) % time.Millisecond).UTC()
}

func lineOfRecord(sequence uint64, record fsm.AuditRecord) client.AuditLine {
	line := client.AuditLine{
		Time:   uniqueTime(fsm.FromMillis(record.Time), sequence),
		Node:   cmp.Or(record.Joined, record.Left),
		Kind:   "node",
		Status: http.StatusOK,
	}

	switch {
	case record.Joined != "":
		line.Action = client.ActionNodeJoined
	case record.Left != "":
		line.Action = client.ActionNodeLeft
	default:
		if err := json.Unmarshal(record.Body, &line); err != nil {
			line.Action = "unreadable record"
		}
	}

	line.Seq = sequence
	line.Restored = record.Restored
	return line
}

// lineOfEvent describes an event like the request that usually causes it.
func lineOfEvent(event fsm.Event) client.AuditLine {
	line := client.AuditLine{
		Seq:        event.Sequence,
		Time:       uniqueTime(event.Time, event.Sequence),
		Principal:  event.By,
		Repository: string(event.Repo),
		Reference:  string(event.Tag),
		Digest:     string(cmp.Or(event.Digest, event.Previous)),
		Restored:   event.Restored,
		Status:     http.StatusOK,
	}

	switch event.Type {
	case fsm.EventTagDeleted:
		line.Action = actionDelete
		line.Status = http.StatusAccepted
	case fsm.EventRepoDeleted:
		line.Action = actionDeleteRepository
		line.Target = line.Repository
	case fsm.EventRepoRenamed:
		line.Action = actionRenameRepository
	case fsm.EventRepoRestored:
		line.Action = actionRestoreRepository
	default:
		line.Action = actionPush
		line.Status = http.StatusCreated
	}

	if event.To != "" {
		line.Target = line.Repository + " " + string(event.To)
	}

	switch event.By {
	case "":
		line.Kind = "anonymous"
	case fsm.ByPolicy:
		line.Principal = ""
		line.Kind = "policy"
		line.Action = client.ActionRetention
		line.Status = http.StatusOK
		line.Target = line.Repository + ":" + line.Reference
	}

	return line
}

package html

import (
	"net/http"
	"slices"
	"time"

	"pier/api/client"
)

// Event is an entry on the Activity page: an action that a caller performed or attempted. One event may stand for
// several similar requests.
type Event struct {
	// Time is when the most recent of the requests was made.
	Time time.Time
	// Who is the caller's name, or the network address of a caller who wasn't identified.
	Who string

	Repository string
	Tags       []string
	// Digest identifies the image when the event has no tags.
	Digest string
	// Target is what an admin call changed, or the user name that was given in a failed login.
	Target string

	// Action is the action as the audit log records it, such as "PUT manifest".
	Action string
	// Status is the HTTP status code of the response.
	Status int
	// Times is how many requests the event covers. The page shows it only for refused requests.
	Times int
	// Address is the caller's network address, and Node names the node that handled the request.
	Address, Node string

	// Operator is true if the request came through a node's control socket.
	Operator bool
	// Restored and Incomplete are as in client.AuditLine.
	Restored, Incomplete bool
}

// Activity is the page that shows the audit log.
type Activity struct {
	// Only, Who and Repository are the active filters. Only is "changes", "refusals", "pulls" or empty.
	Only, Who, Repository string
	// Since and Until are the first and the last day to show, such as 2026-12-18. Either may be empty.
	Since, Until string

	Events []Event
	// Live makes the page load new events automatically.
	Live bool
	// Older is the RFC 3339 timestamp at which the next page of older events starts. It is empty on the last page.
	Older string
	// Unreachable names the nodes that didn't respond, and whose events are therefore missing.
	Unreachable []string
	// Gaps and Stale say what else is missing, as in client.AuditPage.
	Gaps  []client.AuditGap
	Stale bool
	// LacksPulls is set if the visitor could take unrecorded pulls for pulls that never happened.
	LacksPulls bool
}

// HasOperator reports whether the page needs to explain who the operator is.
func (a Activity) HasOperator() bool {
	return slices.ContainsFunc(a.Events, func(e Event) bool { return e.Operator })
}

func (Activity) page() string { return "activity" }

// Refused reports whether the event's requests failed, with an HTTP status of 400 or above.
func (e Event) Refused() bool { return e.Status >= http.StatusBadRequest }

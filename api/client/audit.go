package client

import (
	"net/http"
	"slices"
	"strings"
	"time"
)

// AuditLine is one entry in the audit log.
type AuditLine struct {
	// Seq is a sequence number that increases with each entry from one source: a node's log, the replicated records, or
	// the events. It is 0 if the request is limited to namespaces.
	Seq uint64 `json:"seq"`
	// Time is when the entry was recorded.
	Time time.Time `json:"time"`
	// Node is the name of the node that handled the request.
	Node string `json:"node"`
	// Principal is the name of the authenticated caller.
	Principal string `json:"principal"`
	// Claimed is the user name that was given in a failed login attempt.
	Claimed string `json:"claimed,omitempty"`
	// Kind is the type of caller, such as `user`, `robot`, `anonymous` or `operator` (the control socket).
	Kind string `json:"kind"`
	// Provider names the identity provider that authenticated the caller. It is empty if Pier did so itself.
	Provider string `json:"provider,omitempty"`
	// Address is the client's network address.
	Address string `json:"address"`
	// Request is the request ID, which also appears in the `X-Request-Id` response header.
	Request string `json:"request"`
	// Action is the HTTP method followed by the operation, such as `PUT manifest`.
	Action string `json:"action"`
	// Repository is the repository that the request accessed, if any.
	Repository string `json:"repository,omitempty"`
	// Reference is the tag or digest that the request named, if any.
	Reference string `json:"reference,omitempty"`
	// Digest identifies the affected manifest or blob, if any.
	Digest string `json:"digest,omitempty"`
	// Target summarizes what an admin API call changed or tried to change.
	Target string `json:"target,omitempty"`
	// Status is the HTTP status code of the response.
	Status int `json:"status"`
	// Namespace is the namespace to which the changed robot, grant or rule belongs, if any.
	Namespace string `json:"namespace,omitempty"`
	// Replicated is true if the entry is in the replicated state, and so survives the loss of any node.
	Replicated bool `json:"replicated,omitempty"`
	// Restored is true if the request took a tag or an image out of the trash.
	Restored bool `json:"restored,omitempty"`
	// Repeated is true for the push of a manifest that the node already had under the same names.
	Repeated bool `json:"repeated,omitempty"`
	// Incomplete is true if the call failed after it had made a part of its change, or all of it.
	Incomplete bool `json:"incomplete,omitempty"`
}

// IsUpload reports whether an entry records the successful upload of a blob. Overviews hide such entries, because the
// push of the manifest that follows stands for the whole image.
func (l AuditLine) IsUpload() bool {
	return strings.Contains(l.Action, " upload") && l.Status < http.StatusBadRequest
}

// Images returns the tags and the digest that an entry names. inTarget is true if they are what Target describes.
func (l AuditLine) Images() (tags []string, digest string, inTarget bool) {
	if l.Repository == "" {
		return nil, l.Digest, false
	}

	// DeleteImages logs its target as "REPOSITORY:TAG,TAG". Other calls may append settings.
	if list, ok := strings.CutPrefix(l.Target, l.Repository+":"); ok {
		list, _, _ = strings.Cut(list, " ")
		return strings.Split(list, ","), l.Digest, true
	}

	// Other calls on an image log "REPOSITORY@DIGEST". SetTags appends the tags, and settings as NAME=VALUE.
	if image, ok := strings.CutPrefix(l.Target, l.Repository+"@"); ok {
		digest, list, _ := strings.Cut(image, " ")
		isSetting := func(word string) bool { return strings.Contains(word, "=") }
		return slices.DeleteFunc(strings.Fields(list), isSetting), digest, true
	}

	return strings.Fields(l.Reference), l.Digest, false
}

// These are the actions of entries that record that AuditLine.Node has joined the cluster, or is no longer a member.
const (
	ActionNodeJoined = "PUT member"
	ActionNodeLeft   = "DELETE member"
)

// These are the values of AuditGap.Reason.
const (
	GapRecords  = "records-dropped"
	GapEvents   = "events-dropped"
	GapLines    = "lines-dropped"
	GapNodeGone = "node-gone"
)

// AuditGap describes entries that the audit log no longer has.
type AuditGap struct {
	// Reason is `records-dropped` for administrative changes, `events-dropped` for pushes and deletions,
	// `lines-dropped` for a node's own log, or `node-gone` if a node was removed or replaced.
	Reason string `json:"reason"`
	// Until is the time up to which entries may be missing.
	Until time.Time `json:"until"`
	// Node names the node whose own log is affected.
	Node string `json:"node,omitempty"`
	// Class is the size class of dropped records: `administrators`, `owners`, `purges` or `users`.
	Class string `json:"class,omitempty"`
	// Scope is the first segment of the repositories or namespaces that the dropped records concerned, if any.
	Scope string `json:"scope,omitempty"`
}

// Subject names the node, or the class and scope of the records, that a gap concerns.
func (g AuditGap) Subject() string {
	if g.Scope != "" {
		return g.Class + ", " + g.Scope
	}
	return g.Class + g.Node
}

// String describes the gap in a sentence.
func (g AuditGap) String() string {
	until := g.Until.UTC().Format(time.RFC3339)

	switch g.Reason {
	case GapNodeGone:
		return g.Node + " was removed or replaced; its pulls, refusals and other local lines up to " + until + " are missing"
	case GapEvents:
		return "older pushes and deletions were dropped, up to " + until
	default:
		return "older entries (" + g.Subject() + ") were dropped, up to " + until
	}
}

// AuditStart is the value of AuditRequest.After that selects the oldest entries.
const AuditStart = "start"

// ActionRetention is the AuditLine.Action of entries that record tags deleted by a retention policy. No HTTP request is
// associated with these entries.
const ActionRetention = "DELETE retention"

// AuditPage is one page of the audit log, merged from all nodes that responded.
type AuditPage struct {
	// Lines lists the entries, oldest first.
	Lines []AuditLine `json:"lines"`
	// Next is the cursor to pass as `after` to get the entries that follow this page.
	Next string `json:"next"`
	// Unreachable names the nodes that didn't respond, and whose entries are therefore missing.
	Unreachable []string `json:"unreachable,omitempty"`
	// WithoutPulls names the nodes that don't record pulls, if the request could select pulls. Nodes record them only
	// with the setting `audit-pulls`.
	WithoutPulls []string `json:"without_pulls,omitempty"`
	// Gaps describes the entries of the requested period that no longer exist.
	Gaps []AuditGap `json:"gaps,omitempty"`
	// More is true if the limit was reached. There may then be newer entries with `after`, and older ones without it.
	More bool `json:"more,omitempty"`
	// Stale is true if the node couldn't catch up with the cluster, so that the newest changes may be missing.
	Stale bool `json:"stale,omitempty"`
}

// AuditRequest selects entries from the audit log. A filter that is left empty matches all entries.
type AuditRequest struct {
	// After is the `next` cursor of an earlier page, or `start` for the oldest entries. Without it, the newest entries
	// are returned.
	After string `json:"after,omitempty"`
	// Since selects entries that were recorded after this time.
	Since time.Time `json:"since,omitzero"`
	// Before selects entries that were recorded before this time.
	Before time.Time `json:"before,omitzero"`
	// Only selects one category of entries: `changes`, `refusals` or `pulls`.
	Only string `json:"only,omitempty"`
	// Principal selects the entries of one user or robot, including failed logins under its name.
	Principal string `json:"principal,omitempty"`
	// Repository selects the entries for the repository with this name. A value with `*` is taken as `pattern`.
	Repository string `json:"repository,omitempty"`
	// Pattern selects the entries for the repositories that match a pattern, such as `team/**`.
	Pattern string `json:"pattern,omitempty" api:"nonempty"`
	// Namespace selects what the owners of these comma-separated namespaces may see. For an owner, the default is all
	// of their namespaces.
	Namespace string `json:"namespace,omitempty"`
	// Limit is the maximum number of entries, up to 10,000. The default is 100. With `after`, the limit applies to each
	// source separately.
	Limit int `json:"limit,string,omitempty" api:"nonempty"`
}

// Normalized moves a pattern from Repository to Pattern. The node calls it, so that a single flag can take both a name
// and a pattern.
func (r AuditRequest) Normalized() AuditRequest {
	if r.Pattern == "" && strings.Contains(r.Repository, "*") {
		r.Pattern = r.Repository
		r.Repository = ""
	}
	return r
}

// ReadAudit returns entries from the replicated audit log and from the logs of all nodes.
var ReadAudit = Call[AuditRequest, AuditPage]{Path: "/audit", Right: MayManage, Read: true}

package client

import "time"

// AuditLine is one entry in the audit log.
type AuditLine struct {
	// Seq is a sequence number that increases with each entry in one node's log.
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
}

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
}

// AuditRequest selects entries from the audit log. A filter that is left empty matches all entries.
type AuditRequest struct {
	// After is the `next` cursor of an earlier page. Without it, the newest entries are returned.
	After string `json:"after,omitempty"`
	// Since selects entries that were recorded after this time.
	Since time.Time `json:"since,omitzero"`
	// Before selects entries that were recorded before this time.
	Before time.Time `json:"before,omitzero"`
	// Only selects one category of entries: `changes`, `refusals` or `pulls`.
	Only string `json:"only,omitempty"`
	// Principal selects the entries of one user or robot, including failed logins under its name.
	Principal string `json:"principal,omitempty"`
	// Repository selects the entries for the repository with exactly this name.
	Repository string `json:"repository,omitempty"`
	// Limit is the maximum number of entries, up to 10,000. The default is 100. With `after`, the limit applies to each
	// node separately.
	Limit int `json:"limit,string,omitempty"`
}

// ReadAudit returns entries from the audit logs of all nodes.
var ReadAudit = Call[AuditRequest, AuditPage]{Path: "/audit", Read: true}

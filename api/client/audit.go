package client

import "time"

// AuditLine is the record of one request in the audit log.
type AuditLine struct {
	Seq        uint64    `json:"seq"` // grows from line to line of a node
	Time       time.Time `json:"time"`
	Node       string    `json:"node"`
	Principal  string    `json:"principal"`
	Claimed    string    `json:"claimed,omitempty"` // the user that a failed login named
	Kind       string    `json:"kind"`
	Provider   string    `json:"provider,omitempty"` // the provider that checked the login; empty if the cluster did
	Address    string    `json:"address"`
	Request    string    `json:"request"`
	Action     string    `json:"action"`
	Repository string    `json:"repository,omitempty"`
	Reference  string    `json:"reference,omitempty"`
	Digest     string    `json:"digest,omitempty"`
	Target     string    `json:"target,omitempty"` // what an admin call changes
	Status     int       `json:"status"`
}

// ActionRetention is the Action of the lines about tags that a retention policy has deleted. They have no request.
const ActionRetention = "DELETE retention"

// AuditPage has lines of all nodes that answered, oldest first.
type AuditPage struct {
	Lines []AuditLine `json:"lines"`
	// Next is the AuditRequest.After that selects the lines after these.
	Next string `json:"next"`
	// Unreachable lists the nodes that did not answer.
	Unreachable []string `json:"unreachable,omitempty"`
}

// AuditRequest selects the newest lines, or the lines that follow the cursor After. Empty fields don't filter.
type AuditRequest struct {
	After      string    `json:"after,omitempty"`
	Since      time.Time `json:"since,omitzero"`
	Before     time.Time `json:"before,omitzero"`
	Only       string    `json:"only,omitempty"` // changes, refusals or pulls
	Principal  string    `json:"principal,omitempty"`
	Repository string    `json:"repository,omitempty"`
	Limit      int       `json:"limit,string,omitempty"` // lines to return, 100 if zero; with After, from each node
}

// ReadAudit returns lines of the nodes' audit logs.
var ReadAudit = Call[AuditRequest, AuditPage]{Path: "/audit", Read: true}

// Package propose is the path from a caller to the replicated log. Proposer sends commands to the Raft leader.
// GuardedLog does so on behalf of a Caller, whom it authorizes again whenever permissions may have changed, and
// AuditedLog attaches the audit record of a request. Start reading at GuardedLog.Propose.
package propose

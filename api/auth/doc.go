// Package auth authenticates callers and decides what they may do.
//
// Permissions is an immutable snapshot of the cluster's users, robots, groups and grants. Permissions.Decide makes
// every decision. A token carries the caller's name and generation and the scopes that were requested; each use is
// decided again with the current Permissions. Token keys are derived from the cluster's secret, so each node verifies
// the tokens of all nodes without a quorum.
//
// The package stores, logs and sends nothing. Its errors contain no password and no token.
package auth

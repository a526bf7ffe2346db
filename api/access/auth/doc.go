// Package auth authenticates callers and decides what they may do. Start reading at [Permissions.Decide] for
// authorization, at [Authenticator.Login] for passwords, and at [Keys] for tokens.
//
// This package makes the decisions, and does no I/O. Package httpguard reads the credentials of a request, asks this
// package, and turns a denial into an HTTP response. The rules for changing accounts are in package accounts.
//
// [Permissions] is an immutable snapshot of the cluster's users, robots, groups and grants, and makes every access
// decision. A token carries the caller's name, the version number (generation) of the caller's account, and the
// requested scopes. Each time the token is used, the request is checked again against the current Permissions. Token
// keys are derived from the cluster secret, so any node can verify any other node's tokens without a quorum.
//
// The package stores nothing, sends nothing, and logs nothing about callers. Its errors never contain a password or a
// token.
package auth

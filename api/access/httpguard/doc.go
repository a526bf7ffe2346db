// Package httpguard authenticates and authorizes HTTP requests, based on the users, robots, grants, identity providers
// and trust rules in the replicated state. Start reading at [Control.Authorize], and at [Control.ServeToken] for the
// token service. DESIGN.md explains the main decisions.
//
// This package handles the HTTP side: headers, cookies, challenges and the token service. Whether a password or token
// is valid, and what its holder may do, is decided by package auth, which does no I/O.
//
// Authorize returns a [Session], which every handler receives as an argument. A handler needs the Session to change the
// replicated state, or to wait until this node's copy of the state is up to date. The zero Session allows neither. A
// request that waits for a newer state is authorized again against that state. The state machine rejects a change that
// was authorized by outdated permissions.
package httpguard

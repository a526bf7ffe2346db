// Package access authenticates and authorizes requests. It uses the users, robots, grants, providers and trust rules of
// the replicated state.
//
// Authorize returns a Session, which every handler gets as an argument. Only a Session can change the replicated
// state or wait for it, and the zero Session can do neither. A request that waits for a newer state is authorized
// again by that state. The state refuses a change that was authorized by outdated permissions.
package access

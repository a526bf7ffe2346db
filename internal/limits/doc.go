// Package limits shares bounded resources among callers, so that no caller can use up what the others need. The users
// of a Pool decide what it counts (requests, bytes, connections, uploads) and what a caller is.
//
// Invariants: all callers together hold at most the size of a pool, and one caller at most half of it; the caller that
// would hold least is served first; a holder is ended only while it waits for its client, or for something else that
// may take minutes. The package imports nothing of Pier.
package limits

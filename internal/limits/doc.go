// Package limits shares bounded resources among callers, so that no caller can use up what the others need. The users
// of a Pool decide what it counts (requests, bytes, connections, uploads) and what a caller is. Resources says how much
// the process has.
//
// Invariants: all callers together hold at most the size of a pool, and one caller at most its share; the caller that
// would hold least is served first; a holder is ended only if a request needs its place, and only after it has been
// idle for the pool's patience. The package imports nothing of Pier.
package limits

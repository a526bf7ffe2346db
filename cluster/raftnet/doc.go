// Package raftnet runs hashicorp/raft v1.7.3 over the cluster port, and works around the library's defects and limits.
// It makes no decisions about members or data. Start reading at Raft in raft.go, which wraps the library, and then at
// Transport in transport.go, which filters its messages.
//
// The list below names each problem, the file that works around it, and when the workaround can go. Problems without an
// issue number have no known upstream report. The workarounds for the log store are in package raftlog.
//
//   - pipeline.go: after a rejected append, the next one may block forever. Needed until issue 612 is fixed.
//   - pipeline.go: an idle leader wakes up 500 times a second for each follower, which is intended according to issue
//     28. Needed until Raft waits for commits instead of polling.
//   - futures.go: a future may hang when the leader changes. Needed until issue 498 is fixed.
//   - futures.go: futures that are still queued at shutdown never complete. Needed until issue 498 is fixed.
//   - futures.go, transport.go: Raft blocks when its apply queue is full. Needed until Raft no longer waits for the
//     state machine.
//   - changes.go: after a leadership transfer has timed out, the next one may hang, and the node then rejects all
//     changes whenever it is the leader. Needed until issue 696 is fixed.
//   - transport.go: a heartbeat may be handled after shutdown. Needed until issue 717 is fixed.
//   - transport.go: a follower may commit stale entries from an earlier leader. Needed until followers commit only up
//     to the last entry of the append.
//   - transport.go: after failures, Raft backs off and sends a peer no entries for up to ten seconds. Needed until the
//     backoff is configurable, as pull request 256 proposed.
//   - transport.go: a leader that hangs while sending a snapshot keeps the follower from voting. Needed until Raft
//     reads snapshots with a deadline.
//   - transport.go: a leader sends its log hundreds of times to a follower that is ahead of the leader's record of it.
//     Needed until a rejection can move a follower's next index forward.
//   - leader_exit.go: Raft waits for a timeout even when the leader's process has exited. Needed until Raft watches its
//     connections.
//   - stream.go: a large batch of entries always times out on a slow link. Needed until the timeout counts only time
//     without progress.
//   - stream.go: Raft falls back to a stale address if looking up the current one fails. Needed until Raft returns the
//     error instead.
//   - log_size.go, log_cache.go, transport.go: the log, its cache and each append are limited only by their number of
//     entries. Needed until limits in bytes are configurable.
//   - raft.go: GetConfiguration includes uncommitted changes, and returns no index. Needed until Raft exposes the
//     committed configuration.
//   - raft.go: if the process is killed during BootstrapCluster, Raft refuses to bootstrap again. Needed until
//     BootstrapCluster writes atomically.
//   - raft.go: a leader sends up to ten heartbeats per timeout. Needed until the interval is configurable (pull request
//     256).
//   - raft.go: Shutdown hangs if the log's disk hangs. Needed until Shutdown takes a timeout.
package raftnet

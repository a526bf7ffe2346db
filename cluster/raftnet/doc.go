// Package raftnet runs hashicorp/raft v1.7.3 over the cluster port, and works around its defects and limits. "Until"
// says when a workaround can be removed. Those without an issue number have no known upstream report:
//
//   - pipeline.go: an append may wait for ever after a refused one. Until issue 612 is fixed.
//   - pipeline.go: an idle leader wakes 500 times a second for each follower. Issue 28 explains that this is
//     intended. Until Raft waits for commits itself.
//   - futures.go: a future may hang when the leader changes. Until issue 498 is fixed.
//   - futures.go: futures that are queued at a shutdown are never answered. Until issue 498 is fixed.
//   - futures.go, transport.go: Raft blocks when its queue of entries to apply is full. Until it no longer waits for
//     the state.
//   - changes.go: after a transfer has timed out, the next one may hang, and the node then refuses all changes as
//     leader. Until issue 696 is fixed.
//   - transport.go: a heartbeat may be handled after a shutdown. Until issue 717 is fixed.
//   - transport.go: a follower may commit entries of an earlier leader. Until it commits only up to the last new entry.
//   - transport.go: after failures a peer gets no entries for up to ten seconds. Until that limit can be set, as pull
//     request 256 proposed.
//   - transport.go: a leader that hangs while it sends a snapshot keeps the follower from voting. Until Raft reads with
//     a deadline.
//   - leader_exit.go: Raft waits for a timeout also when the leader's process has ended. Until it watches connections.
//   - leader_exit.go: Raft keeps a leader that accepts no connections. Package cluster detects that, and calls Replace.
//     Until followers check their own connections to the leader.
//   - stream.go: a large batch never arrives over a slow link. Until the timeout counts only time without progress.
//   - stream.go: Raft dials an outdated address if it has no current one. Until it returns the error instead.
//   - log_size.go, log_cache.go, transport.go: the log, its cache and an append are bounded by their number of entries.
//     Until sizes can be set.
//   - raft.go: GetConfiguration includes uncommitted changes, and has no index. Until it returns the committed one.
//   - raft.go: after a kill during BootstrapCluster, Raft refuses to try again. Until it writes everything at once.
//   - raft.go: a leader sends up to ten heartbeats per timeout. Until their interval can be set (pull request 256).
//   - raft.go: Shutdown hangs with the disk under the log. Until it takes a timeout.
//
// Package raftlog has the workarounds for the log store. raftnet decides nothing about members or data.
package raftnet

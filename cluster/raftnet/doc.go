// Package raftnet runs hashicorp/raft v1.7.3 over the cluster port, and works around the library's defects and limits.
// It makes no decisions about members or data. Start reading at Raft in raft.go, which wraps the library, and then at
// Transport in transport.go, which filters its messages.
//
// The lists below name each problem, the file that works around it, when the workaround can go, and a test that shows
// whether it is still needed. Problems without an issue number have no known upstream report.
//
// A test whose name begins with TestRaftStill runs the bare library and expects the problem, so it fails once an update
// changes that behavior. For any other test, remove the workaround: it is still needed if the test then fails. No test
// notices a new option or method, so read the library's changelog too.
//
// # Workarounds in this package
//
//   - pipeline.go: after a rejected append, the next one may block forever. Needed until issue 612 is fixed. See
//     TestBlockedAppendReturnsOnRejectionOrShutdown.
//   - pipeline.go: an idle leader wakes up 500 times a second for each follower, which is intended according to issue
//     28. Needed until Raft waits for commits instead of polling. See TestIdleLeaderSleeps.
//   - pipeline.go (maxSkips): during a leadership transfer, Raft issues appends in a tight loop. Needed until the
//     transfer waits for the follower's response. See TestRaftStillSpinsDuringATransfer.
//   - futures.go: a future may hang when the leader changes, and has no deadline. Needed until issue 498 is fixed. See
//     TestRaftStillHasFuturesWithoutADeadline.
//   - futures.go: futures that are still queued at shutdown never complete. Needed until issue 498 is fixed. See
//     TestQueuedCommandsFailWhenRaftStops.
//   - futures.go, transport.go: Raft blocks when its apply queue is full. Needed until Raft no longer waits for the
//     state machine. See TestFollowerWithAFullDiskKeepsVoting.
//   - changes.go: after a leadership transfer has timed out, the next one may hang, and the node then rejects all
//     changes whenever it is the leader. Needed until issue 696 is fixed. See
//     TestReelectedLeaderAcceptsWritesAfterTransferTimedOut.
//   - transport.go: a heartbeat may be handled after shutdown. Needed until issue 717 is fixed. See
//     TestRaftStillShutsDownDuringAHeartbeat.
//   - transport.go: a follower may commit stale entries from an earlier leader. Needed until followers commit only up
//     to the last entry of the append. See TestRaftStillCommitsBeyondAnAppend.
//   - transport.go: after failures, Raft backs off and sends a peer no entries for up to ten seconds. Needed until the
//     backoff is configurable, as pull request 256 proposed. See TestRaftStillBacksOffForSeconds.
//   - snapshot_reader.go: a leader that hangs while sending a snapshot keeps the follower from voting. Needed until
//     Raft reads snapshots with a deadline. See TestStalledSnapshotDoesNotBlockFollower.
//   - transport.go (skipAhead): a leader sends its log hundreds of times to a follower that is ahead of the leader's
//     record of it. The workaround rewrites Raft's request and response. Needed until a rejection can move a follower's
//     next index forward. See TestRaftStillSearchesOnlyBackwards.
//   - transport.go (ElectNow, Campaign): Raft has no call that starts an election, and a candidate ignores TimeoutNow.
//     The workaround sends the node itself a forged append and a forged TimeoutNow. Needed until Raft has such a call.
//     See TestRaftStillIgnoresTimeoutNowAsACandidate.
//   - transport.go (InstallSnapshot): Raft opens a new snapshot for each attempt to reach a follower that is down.
//     Needed until Raft connects first. See TestStateIsNotCopiedForAnAbsentNode.
//   - transport.go (skipStaleConnections): each idle connection to a restarted peer costs a round of an election.
//     Needed until Raft repeats the request on a new connection. See TestVoteRequestsReachARestartedPeer.
//   - transport.go (AllowVotes): a voter whose disk is an old copy can't abstain. Needed until Raft can follow without
//     voting. See TestOutdatedDiskVotesAfterAllOthersAnswer.
//   - leader_exit.go: Raft waits for a timeout even when the leader's process has exited. Needed until Raft watches its
//     connections. See TestRaftStillFollowsALeaderThatHasExited.
//   - stream.go: a large batch of entries always times out on a slow link. Needed until the timeout counts only time
//     without progress. See TestRaftStillTimesOutDespiteProgress.
//   - stream.go: Raft falls back to a stale address if looking up the current one fails. Needed until Raft returns the
//     error instead. See TestRaftStillDialsAStaleAddress.
//   - log_size.go, log_cache.go, transport.go: the log, its cache and each append are limited only by their number of
//     entries. Needed until limits in bytes are configurable. See TestLogIsBoundedByBytes and
//     TestRaftStillIgnoresTheSizeOfAnAppend.
//   - raft.go: GetConfiguration includes uncommitted changes, and returns no index. Needed until Raft exposes the
//     committed configuration. See TestRaftStillHidesTheIndexOfItsConfiguration.
//   - raft.go: if the process is killed during BootstrapCluster, Raft refuses to bootstrap again. Needed until
//     BootstrapCluster writes atomically. See TestNodeKilledDuringBootstrapStartsAgain.
//   - raft.go: a leader sends up to ten heartbeats per timeout. Needed until the interval is configurable (pull request
//     256). See TestRaftStillSendsManyHeartbeats.
//   - raft.go: Shutdown hangs if the log's disk hangs. Needed until Shutdown takes a timeout. See
//     TestNodeStopsDespiteAHungLog.
//   - raft.go (LastVisible): the state never sees no-ops and barriers, so it may never reach the commit index. Needed
//     until Raft reports which entries it has really applied. See TestRaftStillHidesNoOpsFromTheState.
//
// # Workarounds in package raftlog
//
//   - log.go (IsMonotonic): a follower that keeps a conflicting entry is sent snapshots forever. Needed until issue 697
//     is fixed. See TestRaftStillKeepsConflictingEntriesAfterASnapshot.
//   - log.go (GetLog): a leader whose log lacks the snapshot's last entry sends snapshots forever. Needed until Raft
//     asks the snapshot store for that entry's term. See TestRaftStillRepeatsASnapshotWhoseEntryItLacks.
//   - log.go (GetLog and Set): Raft panics if these methods fail. Needed until Raft returns their errors. See
//     TestRaftStillPanicsIfItsLogFails.
//   - log.go (StoreLogs): after a failed write, Raft still treats deleted entries as the end of its log. Issue 163
//     describes this, but was closed without a fix. Needed until appendEntries reads the last entry again. See
//     TestRaftStillCountsDeletedEntriesAfterAFailedWrite.
//   - log.go (SetTerm): there is no way to set the term of a new log. Needed until Raft exports the key under which it
//     stores the term. See TestRaftStillStoresItsTermUnderAPrivateKey.
//
// # Workarounds in package cluster
//
//   - disk_log_check.go: NewRaft panics at a gap between the snapshot and the log. Needed until it returns an error.
//     See TestRaftStillPanicsIfItsLogFails.
//   - leader_handover.go: Raft keeps a leader that can't write to its disk. Needed until issue 503 is fixed. See
//     TestLeaderWithHungDiskIsReplacedAndThenExits.
//   - leader_stall.go: Raft keeps a leader whose heartbeats arrive although its entries don't. Needed until a leader
//     steps down when it commits nothing. See TestStalledLeaderHandsOverOnce.
//   - leader_handover.go (hastenElection): Raft's random timers delay an election by up to three timeouts. Needed until
//     their spread is configurable. See TestElectionDoesNotWaitForRandomTimers.
package raftnet

// Package raftlog stores the Raft log and votes in a bbolt file, and the newest entries in a journal beside it. It
// works around what hashicorp/raft v1.7.3 does when that fails.
//
// A write that fails or hangs ends the process: a leader with a dead disk must not keep its lease, and after a failed
// fsync the contents of the disk are unknown. A full disk doesn't end the process, nor does a slow one if no other node
// could take over.
//
// "Until" says when a workaround in log.go can be removed. Those without an issue number have no known upstream report:
//
//   - watch: a leader keeps leading while its log hangs. Until issue 503 is fixed.
//   - IsMonotonic: a follower that keeps a conflicting entry gets snapshots for ever. Until issue 697 is fixed.
//   - GetLog: a leader that lacks the snapshot's entry sends snapshots for ever. Until Raft asks the snapshot store
//     for the entry's term.
//   - GetLog, Set: Raft panics when these fail. Until it returns their errors.
//   - StoreLogs: after a failed write, Raft still counts deleted entries as its last ones. Issue 163 names this, and
//     was closed without a fix. Until appendEntries reads the last entry again.
//   - SetTerm: a new log can't be given a term. Until Raft exports its key.
package raftlog

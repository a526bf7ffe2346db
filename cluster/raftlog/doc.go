// Package raftlog stores the Raft log and votes in a bbolt file, and the newest entries in a journal beside it. It
// works around what hashicorp/raft v1.7.3 does when that fails.
//
// After the disk has refused a write, the log takes no more until the process starts again: after a failed fsync the
// contents of the files are unknown. The node then neither votes nor leads. A damaged file ends the process. A full or
// slow disk does neither.
//
// "Until" says when a workaround in log.go can be removed. Those without an issue number have no known upstream report:
//
//   - IsMonotonic: a follower that keeps a conflicting entry gets snapshots for ever. Until issue 697 is fixed.
//   - GetLog: a leader that lacks the snapshot's entry sends snapshots for ever. Until Raft asks the snapshot store
//     for the entry's term.
//   - GetLog, Set: Raft panics when these fail. Until it returns their errors.
//   - StoreLogs: after a failed write, Raft still counts deleted entries as its last ones. Issue 163 names this, and
//     was closed without a fix. Until appendEntries reads the last entry again.
//   - SetTerm: a new log can't be given a term. Until Raft exports its key.
package raftlog

// Package raftlog is the durable storage for Raft's log and votes. It keeps them in a bbolt file, except for the newest
// entries, which go to a faster journal next to that file. Start reading at Store in log.go; journal.go describes the
// journal's format.
//
// Once the disk has rejected a write, the log accepts no more writes until the process restarts, because the contents
// of a file are unknown after a failed fsync. The node can then neither vote nor lead. A damaged file stops the
// process. A disk that is merely full or slow neither makes the log read-only nor stops the process.
//
// Store works around the following problems in hashicorp/raft v1.7.3. Those without an issue number have no known
// upstream report.
//
//   - IsMonotonic: a follower that keeps a conflicting entry is sent snapshots forever. Needed until issue 697 is
//     fixed.
//   - GetLog: a leader whose log lacks the snapshot's last entry sends snapshots forever. Needed until Raft asks the
//     snapshot store for that entry's term.
//   - GetLog and Set: Raft panics if these methods fail. Needed until Raft returns their errors.
//   - StoreLogs: after a failed write, Raft still treats deleted entries as the end of its log. Issue 163 describes
//     this, but was closed without a fix. Needed until appendEntries reads the last entry again.
//   - SetTerm: there is no way to set the term of a new log. Needed until Raft exports the key under which it stores
//     the term.
package raftlog

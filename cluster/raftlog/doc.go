// Package raftlog is the durable storage for Raft's log and votes. It keeps them in a bbolt file, except for the newest
// entries, which go to a faster journal next to that file. Start reading at Store in log.go; journal.go describes the
// journal's format.
//
// Once the disk has rejected a write, the log accepts no more writes until the process restarts, because the contents
// of a file are unknown after a failed fsync. The node can then neither vote nor lead. A damaged file stops the
// process. A disk that is merely full or slow neither makes the log read-only nor stops the process.
//
// Store works around several problems in hashicorp/raft v1.7.3. Package raftnet lists them with all other workarounds.
package raftlog

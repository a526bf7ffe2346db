// Package fsm holds the replicated state of a cluster: repositories, manifests, tags, blob links, referrers, nodes,
// invites, users, grants, documents and settings. It is the finite state machine to which Raft applies its log. Every
// node builds the same state in one bbolt file, which also serves as the Raft snapshot. The package stores no blob
// content and doesn't use the network.
//
// A [Machine] applies each [Command], and [State] answers queries. Start reading at blobs.go, a typical file with
// the records, commands and queries for one topic. Then see file_keys.go for the layout of the file, and apply.go and
// apply_change.go for how log entries become transactions. DESIGN.md explains garbage collection. The files
// legacy_*.go apply the commands that occur only in old logs.
//
// # Terms
//
//   - A link makes a blob part of a repository. Several repositories can link the same blob.
//   - A lease protects an unreferenced blob or manifest from garbage collection for some time.
//   - A sweep is one step of garbage collection. It removes the items whose leases have expired.
//   - The trash of a repository holds deleted items for as long as they can be restored, which is the undo period.
//   - The cluster hour is the number of hours that the cluster has been running. Leases are measured in cluster hours.
//
// # Invariants
//
//   - Applying a command never depends on the local clock, on random numbers or on map iteration order, so the same log
//     produces the same state on every node.
//   - Each transaction also stores the index of its last log entry, so the file always matches a prefix of the log.
//   - A duplicate command (same node, boot epoch and sequence number) gets the result of the original.
//   - A refused command changes nothing.
package fsm

// Package audit implements the audit log, which records who changed what, which requests were refused, and optionally
// who pulled what. Each node writes its own file of JSON lines, and queries merge those files with the records and
// events in the replicated state. Start reading at Log.Record for writing, and at Log.Read and Merge for queries.
// DESIGN.md gives the reasons.
//
// The package keeps these invariants:
//   - Writing the file never delays a request. Lines that can't be written in time are dropped and counted.
//   - The file has a maximum size. Compaction keeps the newest changes, refusals and pulls separately, so that a flood
//     of one kind can't push out the others.
//   - Lines have sequence numbers, so a client that follows the log gets each line once, even if clocks are wrong.
package audit

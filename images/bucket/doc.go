// Package bucket moves blobs to an S3 bucket, which turns the nodes' disks into a write-back cache. It also writes
// snapshots of the state there, and deletes the objects that are no longer needed.
//
// DESIGN.md has the numbered safety rules that the comments refer to. Start reading the code at Bucket.Run.
//
// # Terms
//
//   - The prefix is the part of an S3 bucket that one registry uses. Its marker is a small file with the registry's ID.
//   - An object is one upload of a blob, under a key that is never used again. The state records it as stored, as
//     suspect if it may be missing or damaged, or as retired if it waits for its deletion. An orphan has no record.
//   - An object replaces replicas, or counts, if a node may give up its own replica for it; see model.ObjectState.
//   - A blob is cold if only the bucket has it.
//   - A piece is 4 MiB of an object, with a checksum in the state.
//   - A notice is a file that a cluster writes before it deletes objects. The bucket is contested if it has a notice
//     that this cluster doesn't know, and a takeover settles which cluster may use it.
//   - An early deletion, as after a purge, doesn't wait the usual seven days for older snapshots to expire.
//   - A session is a node's work under one version of the bucket's record.
package bucket

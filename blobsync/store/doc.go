// Package store keeps the blobs of one node as files that are named by their digests. It knows nothing about
// repositories, other nodes or the network.
//
// Start with [Store] in store.go. A blob is written as an [Upload] from a client or as a [Partial] download from
// another node, and is read as a [File]. sync.go makes new blobs durable, and verify.go detects damaged ones.
//
// # Directories
//
//	blobs/       complete blobs, as <algorithm>/<first two hex digits>/<all hex digits>
//	uploads/     uploads in progress
//	fetches/     downloads in progress
//	followed/    copies of uploads that are in progress on other nodes
//	unsynced/    a marker for each blob that hasn't been fsynced yet
//	cached/      a marker for each blob that may be evicted
//	checksums/   checksums of the pieces of large blobs
//	aside/       blobs that garbage collection is about to remove
//	removed/     removed blobs that are waiting to be deleted
//	quarantine/  damaged files
//
// # Invariants
//
//   - The directory tree is the only list of blobs.
//   - A file under blobs/ is complete, and its digest was checked. It has been fsynced, unless it has a marker in
//     unsynced/. It is never written to. It is only moved to aside/, removed/ or quarantine/, or replaced with a
//     verified upload of the same blob.
//   - Uploads and downloads are hashed while they are written. They are on the same file system as blobs/, and become
//     blobs by a single rename.
//   - A file is verified before it is read, unless this process has verified it and it hasn't changed since. After
//     that, each piece of the file has a checksum in memory, which is compared whenever the piece has to be read from
//     the disk again. The checksums of a large file are also stored, and replace its verification after a restart.
//   - The store ignores files with names that it could not have created. It never deletes or truncates them.
package store

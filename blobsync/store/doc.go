// Package store keeps blobs as files named by their digest: blobs/<algorithm>/<two hex digits>/<hex digits>.
//
// Invariants: the directory tree is the only list of blobs. A file under blobs/ is complete, and its digest was
// checked. It is fsynced, unless it has a second name in unsynced/. It is never overwritten, only moved to aside/,
// removed/ or quarantine/. Uploads and downloads are hashed while they are written, on the same file system, and become
// blobs by one rename. A file is verified before it is read, unless this process has verified it and it hasn't changed
// since. After that, each piece of the file has a checksum in memory, which is compared when the piece has to be read
// from the disk again. The checksums of a large file are also stored, and replace its verification after a restart.
//
// The store ignores files with names that it could not have made. It never deletes or truncates them.
//
// The store knows no repositories, no nodes and no network.
package store

// Package bucket moves blobs to an S3 bucket, which turns the nodes' disks into a write-back cache. It also writes
// snapshots of the state there, and deletes the objects that are no longer needed.
//
// DESIGN.md has the numbered safety rules that the comments refer to. Start reading the code at Bucket.Run.
package bucket

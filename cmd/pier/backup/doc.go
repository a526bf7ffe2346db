// Package backup writes backups of a cluster to a target, and restores them. A target is a directory, a path in an S3
// bucket, or a tar archive. The code calls each backup in a target a point (in time).
//
//	blobs/ALGORITHM/HEX   blobs and manifests of all points, each once
//	images/NAME           an OCI image layout of each repository of the newest point; in NAME, each / becomes +
//	pier-backups.mark     an empty file that says that Pier owns the target
//	points/TIME           the compressed state, the list of blobs, and a summary
//	recipients            age recipients; with this file, states and blobs are encrypted, and there are no images
//	writers               only in a bucket: a lock file of each process that writes; a directory has a file lock
//
// A file under blobs/ is complete and was verified. A point exists once it has a summary, which is written last. After
// an interrupted backup, the next one copies only the blobs that are still missing.
//
// A target with other files and no mark is refused. Even in a marked target, only names that a backup could have made
// are removed.
package backup

// Package backup makes incremental backups of a cluster, and verifies, expires and restores them. Start with Target.Run
// and Target.Restore.
//
// A Target is the place that holds the backups: a directory, a path in an S3 bucket, or a tar archive. Each backup in a
// target is called a Point, as in point in time. A target contains these files:
//
//	blobs/ALGORITHM/HEX   the blobs and manifests, which all backups share
//	images/NAME           an OCI layout for each repository in the newest backup; each / in NAME becomes +
//	pier-backups.mark     an empty marker file, which says that Pier owns the target
//	points/TIME           one backup: the compressed state, the list of its blobs, and a summary
//	recipients            the age recipients, if states and blobs are encrypted; there are no OCI layouts then
//	writers               in a bucket, a lock object for each process that writes; a directory uses a file lock
//
// Every file under blobs/ is complete and was verified when it was written. A backup exists once it has a summary,
// which is written last. After an interrupted backup, the next one copies only the blobs that are still missing.
//
// Pier refuses to write to a target that contains other files but no marker file. Even if the marker file is present,
// Pier deletes only files whose names it could have created itself.
//
// A target may lose its oldest files, as under a lifecycle rule. The next backup then recognizes the target by its
// remaining backups, and writes the marker, the recipients and the missing blobs again. A failed request never counts
// as such a loss: package s3 tells the two apart, and retry.go has the policy for repeating the request.
package backup

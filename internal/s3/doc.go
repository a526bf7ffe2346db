// Package s3 is the client for one folder of an S3 bucket. Backups and the bucket for layers both use it. Start reading
// at Open.
package s3

// Package recovery tests disaster recovery on clusters of real nodes: repairing damaged data, recovering from the loss
// of a majority of the nodes, and restoring backups. Start reading in reset_test.go or backup_test.go.
//
// The files bucket_*.go test clusters that keep their layers and snapshots in an S3 bucket. Start reading in
// bucket_layers_test.go. The tests in bucket_rules_test.go follow the safety rules of images/bucket/DESIGN.md.
package recovery

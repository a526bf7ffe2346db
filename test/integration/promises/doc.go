// Package promises tests the guarantees in docs/concepts/promises.md against clusters of real nodes. Each file covers
// either one promise, or one kind of failure that must not break any of them. Start reading in push_pull_test.go.
//
// The safety tests check that Pier tells operators the truth about what they may stop or remove. Each of them sets up
// one dangerous situation, whereas package simulation searches for such situations at random.
//
// # Recovery
//
// The files recovery_*.go and backup_*.go test disaster recovery: repairing damaged data, recovering from the loss of a
// majority of the nodes, and restoring backups. Start reading in recovery_reset_test.go or backup_test.go.
//
// The files bucket_*.go test clusters that keep their layers and snapshots in an S3 bucket. Start reading in
// bucket_layers_test.go. The tests in bucket_rules_test.go follow the safety rules of images/bucket/DESIGN.md.
//
// # Access control
//
// The files access_*.go cover users, tokens, permissions, certificates and the cluster secret, including changes under
// load and while nodes are down or partitioned. They also search logs, responses and files for leaked secrets, and let
// an owner try to escape from a namespace. Start reading in access_rights_test.go.
package promises

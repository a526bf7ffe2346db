// Package recovery tests disaster recovery on clusters of real nodes: repairing damaged data, recovering from the loss
// of a majority of the nodes, and restoring backups. Start reading in reset_test.go or backup_test.go.
package recovery

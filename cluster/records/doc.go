// Package records stores the cluster's own metadata in the replicated state: its ID, nodes, invites and replication
// settings, and the progress of secret rotation. It exists so that package cluster doesn't have to know the commands of
// package fsm. Start reading at Records, which implements cluster.Metadata.
package records

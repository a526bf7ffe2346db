// Package records keeps what the cluster knows about itself in the replicated state: its nodes, its invites, its ID,
// and the rotation of its secret. Package cluster doesn't know the commands of fsm; it uses this package through
// cluster.Metadata.
package records

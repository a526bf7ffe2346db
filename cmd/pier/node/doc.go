// Package node assembles a running node from Pier's parts: the replicated state, the cluster, blob replication, images
// and the HTTP API. `pier serve`, `pier dev` and the tests all start their nodes through it.
//
// Start with New and Node.Run for the life cycle, and with parts.open for how the parts are connected. This package
// only does the wiring. Rules and decisions belong in the parts.
package node

// Package cluster forms or joins a cluster, puts commands into a replicated log, and changes the members. A command is
// any byte slice that State can apply. The package knows nothing of registries.
//
// Each job has its own type, such as forwarder or membership. These types share node, and Cluster embeds them.
//
// Invariants:
//
//   - A command is acknowledged only when it is on the disks of a majority.
//   - After ReadIndex, the local state holds every command that any node had acknowledged before the call.
//   - A node with an outdated disk doesn't vote.
//   - The nodes that form a cluster together form only one, also when the network between them is cut.
//   - The number of voters never shrinks by itself.
//   - Gossip decides nothing about data. A member counts as dead only if it also fails to answer a call from the
//     leader.
package cluster

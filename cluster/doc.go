// Package cluster makes a node part of a Raft cluster. It forms or joins the cluster, appends commands to the
// replicated log, provides linearizable reads, and adds and removes members. A command is any byte slice that State can
// apply, and the package never interprets one.
//
// The package also collects the members' reports (status.go), from which package health decides whether the cluster is
// healthy, whether a node may stop or leave, and who votes. For that, it asks a ReplicaChecker where the blobs are, but
// it stores and copies no blobs itself.
//
// Start reading at New and Cluster.Run in cluster.go. Each job has a type of its own, and all of these types share
// one node struct:
//
//   - forwarder (propose.go) sends commands to the leader, as long as they are wanted (propose_late.go).
//   - reader (readindex.go) brings the local state up to date before a read.
//   - leaseKeeper (lease.go) renews the node's right to answer clients from its own state.
//   - leaseHolders (lease_revocation.go) makes a revocation wait for the leases of the other nodes.
//   - bootstrap (bootstrap.go) forms a cluster or joins one.
//   - voteKeeper (disk_outdated.go) decides when a restarted node may vote again. It also announces the node's start
//     (boot_announce.go), and records it in the state (boot_record.go).
//   - membership (membership.go) carries out administrative commands, such as drain and remove.
//   - reconciler (reconcile.go) runs on the leader, and promotes, demotes and retires members.
//   - prober (peer_probes.go) measures how the other nodes respond.
//   - handover (leader_handover.go) runs on the leader, and steps aside for a voter that would do better.
//   - stateComparer (state_compare.go) compares this node's state with the voters' states.
//
// DESIGN.md gives the reasons for the main decisions.
//
// Invariants:
//
//   - A command is acknowledged only after a majority of the voters have it on disk.
//   - After ReadIndex, the local state contains every command that any node had acknowledged before the call.
//   - After AwaitRevocations, every node that holds a lease has applied the commands that were acknowledged before.
//   - A node whose disk may have lost votes or log entries doesn't vote until all other voters have answered it.
//   - Nodes that bootstrap together form a single cluster, even during a network partition.
//   - Failures alone never reduce the number of voters.
//   - No decision about data depends on gossip or on the probes. A member counts as dead only if it fails to answer the
//     RPCs of the leader, or those of a majority of the other voters.
package cluster

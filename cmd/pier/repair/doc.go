// Package repair implements disaster recovery on the data directory of a stopped node.
//
// Start with its three operations. Recover makes the node the only member of a new cluster, Rejoin resets the node so
// that it joins a cluster as a new member, and Restore fills an empty directory from a backup. Each of them can be run
// again after an interruption.
//
// Rejoin keeps the node's former state until the node has received the state of a cluster. DropFormer decides when it
// is safe to delete the former state.
package repair

// Package repair implements disaster recovery on the data directory of a stopped node.
//
// Start with its three operations. Recover makes the node the only member of a new cluster, Rejoin resets the node so
// that it joins a cluster as a new member, and Restore fills an empty directory from a backup. Each of them can be run
// again after an interruption.
//
// Rejoin doesn't delete the node's copy of the replicated state, but sets the file aside. This "former state" is kept
// until the node has received the state of a cluster. DropFormer decides when it is safe to delete.
package repair

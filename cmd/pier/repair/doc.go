// Package repair changes the data directory of a stopped node. Recover makes the node the only member of a new cluster,
// Rejoin resets it so that it joins a cluster as a new node, and Restore fills an empty directory from a backup. Each
// can be repeated after an interruption.
//
// Rejoin keeps the old state until the node has that of a cluster. The functions of former.go decide when it may go.
package repair

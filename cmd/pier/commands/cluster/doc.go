// Package cluster implements the commands that change and check a cluster and its nodes: cluster, doctor, health, acme,
// scrub and fsck. Most commands are in a file of the same name, together with their effects and shell completions.
package cluster

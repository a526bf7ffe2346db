// Package datadir names the files in a node's data directory, and makes sure that only one process uses the directory
// at a time. It is shared by the running node, `pier doctor` and the repair commands.
//
// Start with files.go, which lists the files, and with Open. Blob files are managed by package blobsync/store, and the
// Raft files by package cluster.
package datadir

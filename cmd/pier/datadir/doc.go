// Package datadir names the files of a node's data directory, and locks it. A running node, its checks and its repairs
// share these. The files of the blobs belong to blobsync/store, and those of Raft to cluster.
package datadir

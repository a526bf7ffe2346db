// Package history records a node's pushes, pulls and disk usage over the last day, so that the web UI can chart them
// without a monitoring system. Each node has a Recorder, which it saves to a file so that the data survives restarts.
// Merge combines the data of all nodes for the Cluster page.
package history

// Package client declares the admin API of a node, and calls it over the node's socket or a URL. The server uses the
// same declarations. The package contains no logic of the cluster and imports nothing of the project except
// internal/wait.
package client

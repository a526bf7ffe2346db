// Package workloads finds out which images are in use, so that retention policies and garbage collection keep them.
//
// Start with Read, which parses the JSON output of kubectl or a plain list of image references. Cluster.Read instead
// queries the API server of the Kubernetes cluster in which Pier runs. Both fail if they can't read the whole list,
// because a partial list would leave some images unprotected.
package workloads

// Package workloads finds the images that run: in the JSON of kubectl, in plain lines, or at the API server of the
// Kubernetes cluster that the program runs in. It returns an error for a list that it can't read completely, since a
// part of a list would leave images unprotected.
package workloads

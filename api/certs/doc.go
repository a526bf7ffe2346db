// Package certs has the certificates that a node shows to clients. They come from files, from the cluster's own CA
// (--tls auto), or from an ACME server (--tls acme, package acme). Set chooses among these, and keeps them up to date
// while the node runs.
//
// The CA is derived from the cluster's secret, so all nodes have the same one without storing it. The certificates
// between nodes are in cluster/transport, and those that clients log in with are checked in api/auth.
package certs

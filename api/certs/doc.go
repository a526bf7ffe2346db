// Package certs provides the TLS certificates that a node presents to clients. They come from files, from the cluster's
// own CA (--tls auto), or from an ACME server (--tls acme, see package acme). Start reading at [Open], which chooses
// the source. [Set.Run] then keeps the certificates up to date.
//
// The CA is derived from the cluster secret, so all nodes have the same CA without storing it. Certificates for traffic
// between nodes are in cluster/transport, and client certificates are verified in api/access/auth.
package certs

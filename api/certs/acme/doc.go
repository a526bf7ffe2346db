// Package acme gets certificates from an ACME server (RFC 8555) for a whole cluster.
//
// Each host name has one record in the replicated state: its certificate and the order for the next one. A node claims
// an order by changing the record, so one node orders at a time. Every node serves the certificate, and every node can
// answer the ACME server's challenge. A failure is part of the record too: all nodes wait before the next order, and
// each of them can report the reason.
//
// A handshake never starts an order. A node that has a certificate serves it without the ACME server and without a
// quorum. Logs and errors never contain a key.
//
// No library does this for a cluster: with autocert, every node orders during a handshake and overwrites the others'
// challenges. With certmagic 0.25.6, the other nodes go on using a key that `pier acme renew` replaced because it may
// have leaked, and N nodes make N times as many failed orders.
package acme

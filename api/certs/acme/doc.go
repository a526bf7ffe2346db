// Package acme obtains certificates from an ACME server (RFC 8555) on behalf of a whole cluster. Start reading at
// [Manager.Run], which orders certificates (order.go), and at [Manager.TLS], which serves them.
//
// Each host name has one record in the replicated state, which holds its certificate and the progress of the next
// order. A node claims an order with a compare-and-swap on that record, so only one node orders at a time. Every node
// serves the certificate, and every node can answer the ACME server's challenge. Failures are stored in the record too,
// so all nodes back off together, and any of them can report the reason.
//
// A TLS handshake never starts an order. A node that has a certificate needs neither the ACME server nor a quorum to
// serve it. Logs and errors never contain a private key.
//
// Existing libraries don't suit a cluster. With autocert, every node orders during a handshake and overwrites the other
// nodes' challenges. With certmagic 0.25.6, other nodes keep using a possibly leaked key after
// `pier cluster acme renew` has replaced it, and N nodes make N times as many failed orders.
package acme

// Package transport is the TCP and UDP port that the nodes of a cluster share, with its keys and certificates.
//
// Every TCP connection uses TLS 1.3. ALPN selects the protocol: raft, peer and gossip need a certificate of this
// cluster on both sides, join only the server's. The CA and the gossip keys are derived from the cluster's secret, so a
// node without the secret can use only join. The only name in a certificate is the node's ID.
//
// Host names go through a Resolver, which remembers their addresses for the times when DNS fails.
//
// The package doesn't know the members: Config.Admit decides which node may use a protocol.
package transport

// Package transport implements the cluster port: the TCP and UDP port over which nodes talk to each other, along with
// its keys and certificates. Start reading at Port in port.go.
//
// Every TCP connection uses TLS 1.3, and ALPN selects one of four protocols. The raft, peer and gossip protocols
// require a certificate from the cluster's CA on both sides. The join protocol authenticates only the server. The CA
// and the gossip keys are derived from the cluster's secret, so a node without the secret can use only the join
// protocol. The only name in a node's certificate is its ID.
//
// Host names are resolved by a Resolver, which remembers their addresses in case DNS fails.
//
// The package doesn't know who the members are. Config.Admit decides which node may use which protocol.
package transport

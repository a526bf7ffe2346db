// Package transport implements the cluster port: the TCP and UDP port over which nodes talk to each other, along with
// its keys and certificates. Start reading at Port in port.go.
//
// Every TCP connection uses TLS 1.3, and ALPN selects one of five protocols. The raft, peer, gossip and detour
// protocols require a certificate from the cluster's CA on both sides. The join protocol authenticates only the server.
// The CA and the gossip keys are derived from the cluster's secret, so a node without the secret can use only the join
// protocol. The only name in a node's certificate is its ID.
//
// If the link to a member is broken, Port.CheckRoute finds a detour, which Port.DialMember then takes.
//
// Host names are resolved by a Resolver, which remembers their addresses in case DNS fails.
//
// The package doesn't know who the members are. Config.Admit decides which node may use which protocol, and
// Config.MemberAddress decides which nodes a detour may connect.
package transport

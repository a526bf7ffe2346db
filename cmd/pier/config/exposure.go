package config

import "net"

// IsReachable reports whether clients on other machines may reach the node, directly or through a proxy.
func (c Config) IsReachable() bool {
	return !c.ListensOnLoopback() || c.Access.PublicURL != "" || len(c.Access.TrustedProxies) > 0
}

// ListensOnLoopback reports whether the registry port, and the mirror port if there is one, accept connections only
// from this machine.
func (c Config) ListensOnLoopback() bool {
	return IsLoopback(c.Listen) && (c.MirrorListen == "" || IsLoopback(c.MirrorListen))
}

// StartsClosed reports whether the node requires authentication even before the registry has its first user.
//
// The result is true if authentication is configured, or if other machines can reach the node and --open isn't set.
// This protects a node whose disk failed to mount: such a node starts without any users, and would otherwise let
// everyone in.
func (c Config) StartsClosed() bool {
	if c.Access.AdminUser != "" || c.Access.TLSClientCA != "" {
		return true
	}

	return c.IsReachable() && !c.Access.Open
}

// IsLoopback reports whether the host of a HOST:PORT address is "localhost" or a loopback IP address.
func IsLoopback(address string) bool {
	host, _, err := net.SplitHostPort(address)
	if err != nil {
		return false
	}

	return host == "localhost" || net.ParseIP(host).IsLoopback()
}

package config

import "net"

// IsReachable reports whether clients on other machines may reach the node, directly or through a proxy.
func (c Config) IsReachable() bool {
	return !c.ListensOnLoopback() || c.Access.PublicURL != "" || len(c.Access.TrustedProxies) > 0
}

// ListensOnLoopback reports whether only this machine can connect to the ports for clients.
func (c Config) ListensOnLoopback() bool {
	return IsLoopback(c.Listen) && (c.MirrorListen == "" || IsLoopback(c.MirrorListen))
}

// StartsClosed reports whether clients must log in even before the registry has its first user. A node starts empty
// if its disk isn't mounted, and must not be open to all clients then. Settings for logins close it too.
func (c Config) StartsClosed() bool {
	return c.Access.AdminUser != "" || c.Access.TLSClientCA != "" || c.IsReachable() && !c.Access.Open
}

// IsLoopback reports whether only this machine can connect to the address.
func IsLoopback(address string) bool {
	host, _, err := net.SplitHostPort(address)
	if err != nil {
		return false
	}
	ip := net.ParseIP(host)
	return host == "localhost" || ip != nil && ip.IsLoopback()
}

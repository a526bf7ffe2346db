package faultnet

import (
	"context"
	"net"
	"net/netip"
	"slices"
)

// SetName sets the IP addresses that Lookup returns for a host name. Pass no addresses to remove the name. SetName
// panics if an address is invalid.
func (n *Net) SetName(host string, ips ...string) {
	var parsed []netip.Addr
	for _, ip := range ips {
		parsed = append(parsed, netip.MustParseAddr(ip))
	}
	n.change(func() { n.names[host] = parsed })
}

// SilenceDNS simulates a DNS server that doesn't respond: while silent is true, every Lookup blocks.
func (n *Net) SilenceDNS(silent bool) {
	n.change(func() { n.silentDNS = silent })
}

// Lookup returns the addresses that SetName has set for a host. It returns a *net.DNSError if the host is unknown, or
// if ctx ends while DNS is silenced. Dial and Listen don't use Lookup, and resolve only localhost.
func (v *View) Lookup(ctx context.Context, host string) ([]netip.Addr, error) {
	n := v.net
	n.mu.Lock()
	defer n.mu.Unlock()

	for n.silentDNS && ctx.Err() == nil {
		n.wait(&n.changed, ctx.Done())
	}
	if n.silentDNS {
		return nil, &net.DNSError{Err: "i/o timeout", Name: host, IsTimeout: true}
	}

	if len(n.names[host]) == 0 {
		return nil, &net.DNSError{Err: "no such host", Name: host, IsNotFound: true}
	}
	return slices.Clone(n.names[host]), nil
}

package faultnet

import (
	"context"
	"net"
	"net/netip"
	"slices"
)

// SetName gives a host name its IP addresses for Lookup. Without addresses, the name doesn't exist. It panics if an
// address isn't one.
func (n *Net) SetName(host string, ips ...string) {
	var parsed []netip.Addr
	for _, ip := range ips {
		parsed = append(parsed, netip.MustParseAddr(ip))
	}
	n.change(func() { n.names[host] = parsed })
}

// SilenceDNS makes every Lookup wait, while silent is true.
func (n *Net) SilenceDNS(silent bool) { n.change(func() { n.silentDNS = silent }) }

// Lookup returns the addresses that SetName has given to a host. Dial and Listen know no name but localhost.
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

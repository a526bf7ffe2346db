package provision

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"slices"
	"syscall"
	"time"

	"pier/cmd/pier/config"
)

// listenSettings names the settings whose values are addresses to listen on.
var listenSettings = []string{"listen", "cluster-listen", "http-listen", "mirror-listen", "metrics-listen"}

func isWildcard(host string) bool { return host == "" || net.ParseIP(host).IsUnspecified() }

// advertise sets cluster-advertise if the node listens on all interfaces. host is the IP address from which this
// machine reaches the cluster, or "" on the first node.
//
// The node's own default is the host name, but there is no way to tell here whether other machines can resolve it.
func advertise(ctx context.Context, values config.Values, host string) error {
	listenHost, port, _ := net.SplitHostPort(values["cluster-listen"])
	if values["cluster-advertise"] != "" || port == "" || !isWildcard(listenHost) {
		return nil
	}

	if host == "" {
		ip, err := chooseAddress(interfaceAddresses(), likelyAddresses(ctx))
		if err != nil {
			return err
		}
		host = ip.String()
	}

	values["cluster-advertise"] = net.JoinHostPort(host, port)
	return nil
}

// chooseAddress returns the first likely address that is among the machine's own, or else the machine's only address.
// It ignores link-local and loopback addresses, such as the 127.0.1.1 to which Debian maps the host name.
func chooseAddress(own, likely []net.IP) (net.IP, error) {
	usable := slices.DeleteFunc(slices.Clone(own), func(ip net.IP) bool { return !ip.IsGlobalUnicast() })
	for _, ip := range likely {
		if slices.ContainsFunc(usable, ip.Equal) {
			return ip, nil
		}
	}

	if len(usable) != 1 {
		return nil, fmt.Errorf("can't tell at which of the addresses %v other nodes reach this machine; "+
			"add --cluster-advertise HOST:PORT", own)
	}

	return usable[0], nil
}

func interfaceAddresses() []net.IP {
	addresses, _ := net.InterfaceAddrs()

	var ips []net.IP
	for _, address := range addresses {
		if network, ok := address.(*net.IPNet); ok {
			ips = append(ips, network.IP)
		}
	}

	return ips
}

// likelyAddresses returns the IPv4 address of the host name if it has exactly one, followed by the source addresses of
// the default routes. Some resolvers list every interface under the host name, including Docker's bridge.
func likelyAddresses(ctx context.Context) []net.IP {
	ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()

	name, _ := os.Hostname()
	ips, _ := net.DefaultResolver.LookupIP(ctx, "ip4", name)
	if len(ips) > 1 {
		ips = nil
	}

	// Connecting a UDP socket selects a route without sending anything. These addresses are reserved for documentation.
	for _, remote := range []string{"203.0.113.1:9", "[2001:db8::1]:9"} {
		if conn, err := net.Dial("udp", remote); err == nil {
			ips = append(ips, conn.LocalAddr().(*net.UDPAddr).IP)
			_ = conn.Close()
		}
	}

	return ips
}

// checkPorts returns an error if the node couldn't listen on one of its addresses.
func (p *plan) checkPorts() error {
	former, _ := p.existing.values.Config()
	formerValues := former.Inheritable(false)
	values := p.cfg.Inheritable(false)
	isSetUp := p.hasNode && !p.existing.isBlank()

	for _, name := range listenSettings {
		if values[name] == "" {
			continue
		}

		err := tryListen(values[name], name == "cluster-listen")
		inUse := errors.Is(err, syscall.EADDRINUSE)
		mayBeOwnPort := isSetUp && portOf(values[name]) == portOf(formerValues[name])

		switch {
		case inUse && !mayBeOwnPort:
			return fmt.Errorf("%w; stop the program that uses it, or choose another port with --%s", err, name)
		case err != nil && !inUse:
			return fmt.Errorf("--%s: %w", name, err)
		}
	}

	return nil
}

func portOf(address string) string {
	_, port, _ := net.SplitHostPort(address)
	return port
}

func tryListen(address string, withUDP bool) error {
	listener, err := net.Listen("tcp", address)
	if err != nil {
		return err
	}
	defer func() { _ = listener.Close() }()

	if !withUDP {
		return nil
	}

	packets, err := net.ListenPacket("udp", address)
	if err != nil {
		return err
	}

	return packets.Close()
}

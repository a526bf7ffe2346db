package cluster

import (
	"context"
	"net"
	"net/netip"
	"slices"

	"github.com/hashicorp/raft"

	"pier/cluster/raftnet"
)

// A node that is started without other nodes founds a cluster alone. If it later gets the setting join, the operator
// wants it in another cluster: often it is one of several clones of a machine on which Pier has run once. It must not
// go on alone, since then each clone would be a registry of its own.

// WantsOthers reports whether a stopped node has always been alone, and its settings now name other nodes. It is false
// for a recovered node, and if the identity can't be read: New reports that.
func WantsOthers(ctx context.Context, cfg Config) bool {
	id, err := loadIdentity(cfg.DataDir)
	if err != nil || id.ID == "" || id.Phase.after(eventDissolved) != phaseNew || len(id.Members) > 1 ||
		len(id.Removed) > 0 {
		return false
	}
	return cfg.BootstrapExpect > 1 || slices.ContainsFunc(cfg.Join, func(address string) bool {
		return !slices.Contains(id.Join, address) && !cfg.isOwnAddress(ctx, address)
	})
}

// isOwnAddress reports whether an address leads to no other node than this one.
func (c Config) isOwnAddress(ctx context.Context, address string) bool {
	if address == c.Advertise || address == c.Listen || address == Reachable(c.Listen, "") {
		return true
	}
	ctx, cancel := context.WithTimeout(ctx, greetTimeout)
	defer cancel()
	targets, err := c.Resolver.Resolve(ctx, address)
	bound, _ := c.Resolver.Resolve(ctx, c.Listen)
	advertised, _ := c.Resolver.Resolve(ctx, c.Advertise)
	own := slices.Concat(bound, advertised)
	isOwn := func(t netip.AddrPort) bool {
		return slices.ContainsFunc(own, func(o netip.AddrPort) bool {
			return o == t || o.Port() == t.Port() && o.Addr().IsUnspecified() && isLocal(t.Addr())
		})
	}
	// A name may also have an IPv6 address on which this node doesn't listen.
	first := slices.IndexFunc(targets, isOwn)
	return err == nil && first >= 0 && !slices.ContainsFunc(targets, func(t netip.AddrPort) bool {
		return t.Addr().Is4() == targets[first].Addr().Is4() && !isOwn(t)
	})
}

// isLocal reports whether an IP address is one of this machine.
func isLocal(ip netip.Addr) bool {
	addresses, _ := net.InterfaceAddrs()
	return ip.IsLoopback() || slices.ContainsFunc(addresses, func(a net.Addr) bool {
		network, ok := a.(*net.IPNet)
		return ok && network.IP.Equal(ip.AsSlice())
	})
}

// FounderState is the state of a stopped node, with its configuration.
type FounderState interface {
	DetachedState
	raftnet.State
}

// Dissolve makes a node for which WantsOthers is true give up its cluster. The next FinishJoin makes it a new node with
// the same secrets. Dissolve does nothing if the state or the log shows that another node has joined. Otherwise it
// applies the whole log, and calls checkEmpty. If that returns an error, the node keeps its cluster.
func Dissolve(dir string, state FounderState, checkEmpty func() error) error {
	id, err := loadIdentity(dir)
	if err != nil {
		return err
	}
	snapshots, err := state.Snapshots().List()
	if err != nil {
		return err
	}
	var configurations [][]raft.Server
	for _, s := range snapshots {
		configurations = append(configurations, s.Configuration.Servers)
	}
	err = eachUnapplied(dir, state, func(entry *raft.Log) {
		if entry.Type == raft.LogConfiguration { // its checksum was right
			configurations = append(configurations, raft.DecodeConfiguration(entry.Data).Servers)
		}
	})
	isOther := func(s raft.Server) bool { return s.ID != raft.ServerID(id.ID) }
	if servers := slices.Concat(configurations...); err != nil || len(servers) == 0 ||
		slices.ContainsFunc(servers, isOther) {
		return err
	}
	if err := Replay(dir, state); err != nil { // the only voter commits all of its log
		return err
	}
	if err := checkEmpty(); err != nil {
		return err
	}
	next := id.successor(eventDissolved)
	next.Peers = nil
	return stage(dir, stagedJoin{Identity: next})
}

package cluster

import (
	"context"
	"net"
	"net/netip"
	"slices"

	"github.com/hashicorp/raft"

	"pier/cluster/raftnet"
)

// A node that starts without any peers founds a single-node cluster. If it is later started with --join, the operator
// wants it to be part of a different cluster. This often happens when a machine on which Pier has run once is cloned.
// The node must not carry on alone, because each clone would then be a separate registry.

// WantsOthers reports whether a stopped node has only ever run as a single-node cluster, but is now configured to join
// other nodes. It returns false for a recovered node. It also returns false if the identity file can't be read, and
// leaves that error for New to report.
func WantsOthers(ctx context.Context, cfg Config) bool {
	id, err := loadIdentity(cfg.DataDir)
	if err != nil || id.ID == "" {
		return false
	}

	mayDissolve := id.Phase.after(eventDissolved) == phaseNew
	hadPeers := len(id.Members) > 1 || len(id.Removed) > 0
	if !mayDissolve || hadPeers {
		return false
	}

	isNewPeer := func(address string) bool {
		return !slices.Contains(id.Join, address) && !cfg.isOwnAddress(ctx, address)
	}
	return cfg.BootstrapExpect > 1 || slices.ContainsFunc(cfg.Join, isNewPeer)
}

// isOwnAddress reports whether a host:port address resolves to this node and to no other.
func (c Config) isOwnAddress(ctx context.Context, address string) bool {
	if address == c.Advertise || address == c.Listen || address == Reachable(c.Listen, "") {
		return true
	}

	ctx, cancel := context.WithTimeout(ctx, greetTimeout)
	defer cancel()

	targets, err := c.Resolver.Resolve(ctx, address)
	bound, _ := c.Resolver.Resolve(ctx, c.Listen)
	advertised, _ := c.Resolver.Resolve(ctx, c.Advertise)
	if err != nil {
		return false
	}

	ownAddresses := slices.Concat(bound, advertised)
	isOwn := func(target netip.AddrPort) bool {
		return slices.ContainsFunc(ownAddresses, func(own netip.AddrPort) bool { return reachesListener(target, own) })
	}

	first := slices.IndexFunc(targets, isOwn)
	if first < 0 {
		return false
	}

	// Only one address family is compared, because the name may also have an IPv6 address that this node doesn't use.
	for _, target := range targets {
		sameFamily := target.Addr().Is4() == targets[first].Addr().Is4()
		if sameFamily && !isOwn(target) {
			return false
		}
	}

	return true
}

// reachesListener reports whether a connection to target arrives at a local listener, which may be bound to a wildcard
// address.
func reachesListener(target, listener netip.AddrPort) bool {
	if target == listener {
		return true
	}

	return target.Port() == listener.Port() && listener.Addr().IsUnspecified() && isLocal(target.Addr())
}

// isLocal reports whether an IP address belongs to this machine.
func isLocal(ip netip.Addr) bool {
	if ip.IsLoopback() {
		return true
	}

	addresses, _ := net.InterfaceAddrs()
	return slices.ContainsFunc(addresses, func(address net.Addr) bool {
		network, ok := address.(*net.IPNet)
		return ok && network.IP.Equal(ip.AsSlice())
	})
}

// FounderState is the state machine of a stopped node, with access to the Raft configuration in its snapshot.
type FounderState interface {
	DetachedState
	raftnet.State
}

// Dissolve makes a stopped node abandon its single-node cluster, so that it can join other nodes. Call it only if
// WantsOthers returns true. The next call to FinishJoin then turns the node into a new node with the same secrets.
//
// Dissolve does nothing if the state or the log shows that another node has joined. Otherwise it applies the whole log
// and calls checkEmpty. If checkEmpty fails, Dissolve returns its error and the node keeps its cluster.
func Dissolve(dir string, state FounderState, checkEmpty func() error) error {
	id, err := loadIdentity(dir)
	if err != nil {
		return err
	}

	servers, err := storedServers(dir, state)
	if err != nil {
		return err
	}

	hasPeer := slices.ContainsFunc(servers, func(s raft.Server) bool { return s.ID != raft.ServerID(id.ID) })
	if len(servers) == 0 || hasPeer {
		return nil
	}

	// This node is the only voter, so every entry in its log counts as committed.
	if err := Replay(dir, state); err != nil {
		return err
	}
	if err := checkEmpty(); err != nil {
		return err
	}

	next := id.successor(eventDissolved)
	next.Peers = nil
	return stage(dir, stagedJoin{Identity: next})
}

// storedServers returns the servers of every Raft configuration in a stopped node's snapshots and unapplied log
// entries. A server may be listed more than once.
func storedServers(dir string, state FounderState) ([]raft.Server, error) {
	snapshots, err := state.Snapshots().List()
	if err != nil {
		return nil, err
	}

	var servers []raft.Server
	for _, snapshot := range snapshots {
		servers = append(servers, snapshot.Configuration.Servers...)
	}

	err = eachUnapplied(dir, state, func(entry *raft.Log) {
		// DecodeConfiguration panics on damaged data, but the entry's checksum has already been verified.
		if entry.Type == raft.LogConfiguration {
			servers = append(servers, raft.DecodeConfiguration(entry.Data).Servers...)
		}
	})
	return servers, err
}

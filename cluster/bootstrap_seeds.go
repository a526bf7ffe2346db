package cluster

import (
	"cmp"
	"context"
	"fmt"
	"net/netip"
	"path/filepath"
	"slices"
	"time"

	"pier/cluster/health"
	"pier/cluster/transport"
	"pier/internal/peerrpc"
	"pier/internal/wait"
)

const (
	// greetTimeout limits how long a node waits for DNS and for other nodes when it looks for its peers.
	greetTimeout = 2 * time.Second
	// dnsRefreshInterval is how often all host names are looked up again. Open connections don't need this, but it keeps
	// the remembered addresses fresh in case DNS goes down.
	dnsRefreshInterval = 30 * time.Second
)

// NewResolver returns a DNS resolver that remembers its results in a file in the data directory dir.
func NewResolver(network transport.Network, dir string) *transport.Resolver {
	return transport.NewResolver(network, filepath.Join(dir, addressFile))
}

// seeds returns the addresses at which other nodes may be found, sorted and without duplicates.
func (b *bootstrap) seeds() []string {
	addresses := slices.Concat(b.node.cfg.Join, b.node.identity.get().Peers)
	for _, server := range b.node.raft.Servers() {
		addresses = append(addresses, string(server.Address))
	}

	slices.Sort(addresses)
	return slices.DeleteFunc(slices.Compact(addresses), func(address string) bool {
		return address == b.node.advertise || health.IsPlaceholder(address)
	})
}

// rememberAddresses regularly resolves the host names that this node uses, and saves their IP addresses to disk. It
// runs until ctx is canceled.
func (b *bootstrap) rememberAddresses(ctx context.Context) error {
	save := func() {
		if err := b.node.cfg.Resolver.Save(); err != nil {
			b.node.log.info("can't store the addresses of the nodes", "", err)
		}
	}

	var lastRefresh time.Time
	wait.Every(ctx, contactInterval, func() {
		if time.Since(lastRefresh) > dnsRefreshInterval {
			lastRefresh = time.Now()
			names := b.unresolved(ctx)
			if len(names) > 0 && ctx.Err() == nil {
				b.node.cfg.Logger.Warn("DNS can't resolve some host names; using their last known addresses", "names", names)
			}
		}

		save()
	})

	save()
	return nil
}

// unresolved looks up all host names that this node uses, and returns those that no longer resolve.
func (b *bootstrap) unresolved(ctx context.Context) []string {
	ctx, cancel := context.WithTimeout(ctx, greetTimeout)
	defer cancel()

	names := b.node.cfg.Resolver.Unresolved(ctx, append(b.seeds(), b.node.cfg.Listen))
	b.unresolvedCount.Store(int32(len(names)))
	return names
}

// Unresolved returns the host names that DNS currently fails to resolve, and for which this node falls back to
// remembered IP addresses. It takes up to two seconds.
func (c *Cluster) Unresolved(ctx context.Context) []string { return c.bootstrap.unresolved(ctx) }

// UnresolvedCount returns how many host names DNS failed to resolve at the last check, which runs every 30 seconds.
// Unlike Unresolved, it doesn't block.
func (c *Cluster) UnresolvedCount() int { return int(c.bootstrap.unresolvedCount.Load()) }

// greeting is the outcome of sending the "hello" RPC to one IP address of a seed.
type greeting struct {
	hello
	seed string // the configured address, which may contain a host name
	at   string // the IP address and port that were dialed, or the seed if it didn't resolve
	ipv4 bool
	err  error
}

// place describes the greeted address for use in messages, such as "pier-1:7000 at 10.0.0.1:7000".
func (g greeting) place() string {
	if g.at == g.seed {
		return g.seed
	}

	return g.seed + " at " + g.at
}

// greet sends the "hello" RPC to every IP address of every seed, in parallel. The results may include this node's own
// response.
func (b *bootstrap) greet(ctx context.Context, seeds []string) []greeting {
	ctx, cancel := context.WithTimeout(ctx, greetTimeout)
	defer cancel()

	bySeed := make([][]greeting, len(seeds))
	peerrpc.Each(seeds, func(i int, seed string) { bySeed[i] = b.greetSeed(ctx, seed) })

	return slices.Concat(bySeed...)
}

func (b *bootstrap) greetSeed(ctx context.Context, seed string) []greeting {
	addresses, err := b.node.cfg.Resolver.Resolve(ctx, seed)
	if err != nil {
		return []greeting{{seed: seed, at: seed, err: err}}
	}

	greetings := make([]greeting, len(addresses))
	peerrpc.Each(addresses, func(i int, address netip.AddrPort) {
		g := greeting{seed: seed, at: address.String(), ipv4: address.Addr().Is4()}
		g.err = b.node.peers.callAddress(ctx, g.at, "hello", struct{}{}, &g.hello)
		greetings[i] = g
	})

	return greetings
}

// othersIn returns one greeting for each other node that responded, sorted by node ID.
func (b *bootstrap) othersIn(greetings []greeting) []greeting {
	others := slices.DeleteFunc(slices.Clone(greetings), func(g greeting) bool {
		return g.err != nil || g.ID == b.node.id
	})
	slices.SortStableFunc(others, func(x, y greeting) int { return cmp.Compare(x.ID, y.ID) })

	return slices.CompactFunc(others, func(x, y greeting) bool { return x.ID == y.ID })
}

// silentIn returns the addresses that still have to respond before a cluster of expect nodes may form. Each address is
// followed by its error.
//
// At least one address of every seed must respond. The seed's other addresses may belong to further nodes, or to a node
// that has already responded. Those addresses don't have to respond, as long as the silent ones are too few to form a
// second cluster.
func silentIn(greetings []greeting, expect int) []string {
	bySeed := make(map[string][]greeting)
	for _, g := range greetings {
		bySeed[g.seed] = append(bySeed[g.seed], g)
	}

	var required, optional []string
	for _, ofSeed := range bySeed {
		silent, responded := silentOfSeed(ofSeed)
		if responded {
			optional = append(optional, silent...)
		} else {
			required = append(required, silent...)
		}
	}

	if len(optional) >= expect {
		required = append(required, optional...)
	}

	slices.Sort(required)
	return required
}

// silentOfSeed returns the addresses of one seed that didn't respond, and reports whether any address did.
//
// The IPv4 and IPv6 addresses of a host name lead to the same nodes. So among the address families that responded, only
// the one with fewer silent addresses counts.
func silentOfSeed(greetings []greeting) (silent []string, responded bool) {
	var v4, v6 struct {
		silent    []string
		responded bool
	}

	for _, g := range greetings {
		family := &v6
		if g.ipv4 {
			family = &v4
		}

		if g.err != nil {
			family.silent = append(family.silent, fmt.Sprintf("%s (%v)", g.place(), rootCause(g.err)))
		} else {
			family.responded = true
		}
	}

	switch {
	case !v4.responded && !v6.responded:
		return slices.Concat(v4.silent, v6.silent), false
	case !v6.responded, v4.responded && len(v4.silent) < len(v6.silent):
		return v4.silent, true
	default:
		return v6.silent, true
	}
}

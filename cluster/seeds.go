package cluster

import (
	"cmp"
	"context"
	"fmt"
	"net/netip"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"pier/cluster/transport"
	"pier/internal/wait"
)

const (
	greetTimeout = 2 * time.Second
	// dnsRefreshInterval is the time between lookups of all names. Open connections need none, but the next outage of DNS
	// should find recent addresses.
	dnsRefreshInterval = 30 * time.Second
)

// NewResolver returns a resolver that remembers addresses in a node's data directory.
func NewResolver(network transport.Network, dir string) *transport.Resolver {
	return transport.NewResolver(network, filepath.Join(dir, addressFile))
}

// seeds returns addresses where other nodes may be found.
func (b *bootstrap) seeds() []string {
	out := slices.Concat(b.cfg.Join, b.identity.get().Peers)
	for _, s := range b.raft.Servers() {
		out = append(out, string(s.Address))
	}
	slices.Sort(out)
	return slices.DeleteFunc(slices.Compact(out), func(a string) bool {
		return a == b.advertise || strings.HasSuffix(a, replacedSuffix) // placeholders have port 0
	})
}

// rememberAddresses keeps the addresses of all names that this node uses on its disk, until ctx ends.
func (b *bootstrap) rememberAddresses(ctx context.Context) error {
	save := func() {
		if err := b.cfg.Resolver.Save(); err != nil {
			b.log.info("can't store the addresses of the nodes", "", err)
		}
	}
	var refreshed time.Time
	wait.Every(ctx, contactInterval, func() {
		if time.Since(refreshed) > dnsRefreshInterval {
			refreshed = time.Now()
			if names := b.unresolved(ctx); len(names) > 0 && ctx.Err() == nil {
				b.cfg.Logger.Warn("names don't resolve; using the addresses that they had", "names", names)
			}
		}
		save()
	})
	save()
	return nil
}

func (b *bootstrap) unresolved(ctx context.Context) []string {
	ctx, cancel := context.WithTimeout(ctx, greetTimeout)
	defer cancel()
	names := b.cfg.Resolver.Unresolved(ctx, append(b.seeds(), b.cfg.Listen))
	b.unresolvedCount.Store(int32(len(names)))
	return names
}

// Unresolved returns the names that DNS doesn't resolve now, and for which this node uses remembered addresses. It
// takes up to two seconds.
func (c *Cluster) Unresolved(ctx context.Context) []string { return c.bootstrap.unresolved(ctx) }

// UnresolvedCount returns the number of such names at the last check, which runs twice a minute.
func (c *Cluster) UnresolvedCount() int { return int(c.bootstrap.unresolvedCount.Load()) }

// greeting is the result of a call of hello at one IP address of a seed.
type greeting struct {
	hello
	seed string
	at   string // the seed itself if it doesn't resolve
	ipv4 bool
	err  error
}

// place names where the call went.
func (g greeting) place() string {
	if g.at == g.seed {
		return g.seed
	}
	return g.seed + " at " + g.at
}

// greet calls hello at every IP address of every seed. This node may be among those that answer.
func (b *bootstrap) greet(ctx context.Context, seeds []string) []greeting {
	ctx, cancel := context.WithTimeout(ctx, greetTimeout)
	defer cancel()
	out := make([][]greeting, len(seeds))
	parallel(seeds, func(i int, seed string) {
		addresses, err := b.cfg.Resolver.Resolve(ctx, seed)
		if err != nil {
			out[i] = []greeting{{seed: seed, at: seed, err: err}}
			return
		}
		out[i] = make([]greeting, len(addresses))
		parallel(addresses, func(j int, at netip.AddrPort) {
			g := greeting{seed: seed, at: at.String(), ipv4: at.Addr().Is4()}
			g.err = b.peers.callAddress(ctx, g.at, "hello", struct{}{}, &g.hello)
			out[i][j] = g
		})
	})
	return slices.Concat(out...)
}

// othersIn returns one greeting of each other node that has answered, sorted by ID.
func (b *bootstrap) othersIn(greetings []greeting) []greeting {
	out := slices.DeleteFunc(slices.Clone(greetings), func(g greeting) bool { return g.err != nil || g.ID == b.id })
	slices.SortStableFunc(out, func(x, y greeting) int { return cmp.Compare(x.ID, y.ID) })
	return slices.CompactFunc(out, func(x, y greeting) bool { return x.ID == y.ID })
}

// silentIn returns the addresses that must answer before a cluster of expect nodes may form, with their errors.
//
// Each seed needs one answer. Its other addresses may be more nodes, or other addresses of a node that has answered. So
// they may be silent only if they are too few to form a second cluster. A name's IPv4 and IPv6 addresses lead to the
// same nodes, so only the family with fewer silent addresses counts.
func silentIn(greetings []greeting, expect int) []string {
	bySeed := make(map[string][]greeting)
	for _, g := range greetings {
		bySeed[g.seed] = append(bySeed[g.seed], g)
	}
	var required, optional []string
	for _, all := range bySeed {
		silent, answered := make(map[bool][]string), make(map[bool]bool) // by ipv4
		for _, g := range all {
			if g.err != nil {
				silent[g.ipv4] = append(silent[g.ipv4], fmt.Sprintf("%s (%v)", g.place(), rootCause(g.err)))
			} else {
				answered[g.ipv4] = true
			}
		}
		if len(answered) == 0 {
			required = slices.Concat(required, silent[true], silent[false])
		} else {
			ipv4 := !answered[false] || answered[true] && len(silent[true]) < len(silent[false])
			optional = append(optional, silent[ipv4]...)
		}
	}
	if len(optional) >= expect {
		required = append(required, optional...)
	}
	slices.Sort(required)
	return required
}

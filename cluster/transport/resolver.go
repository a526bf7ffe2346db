package transport

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net"
	"net/netip"
	"os"
	"slices"
	"strconv"
	"sync"
	"syscall"
	"time"

	"pier/internal/disk"
)

const (
	// lookupWait is how long a DNS lookup may run before callers fall back to the host's remembered addresses.
	lookupWait = 200 * time.Millisecond
	// lookupTimeout is how long a DNS lookup may keep running in the background.
	lookupTimeout = 30 * time.Second
	// lookupReuse is how long the result of a lookup is reused before the host is looked up again.
	lookupReuse = time.Second
)

var errNoAnswer = errors.New("the DNS server has not answered")

// Resolver resolves the host names of nodes, and remembers the results in a file. When DNS is slow or down, the
// Resolver returns the remembered addresses instead. Lookups run in the background until Close is called. A Resolver is
// safe for concurrent use.
type Resolver struct {
	network Network
	path    string
	running context.Context // canceled by Close
	stop    context.CancelFunc
	lookups sync.WaitGroup

	mu      sync.Mutex
	known   map[string]remembered // the remembered addresses of each host name
	latest  map[string]*lookup    // the most recent lookup of each host name
	unsaved bool                  // whether known has changed since the last Save
}

// remembered is what the resolver's file stores about one host name.
type remembered struct {
	// Found holds the addresses from the last successful lookup.
	Found []netip.Addr `json:"found"`
	// Good is the address of the last successful TLS handshake. It is kept even if DNS starts to return wrong addresses.
	Good netip.Addr `json:"good,omitzero"`
}

// lookup is a single DNS lookup, which may still be in progress.
type lookup struct {
	began, ended time.Time
	done         chan struct{}
	err          error // wraps errNoAnswer while the lookup is in progress
}

// NewResolver returns a Resolver that remembers addresses in the file at path, and loads that file. A missing or
// damaged file is ignored. If path is empty, addresses are remembered only in memory.
func NewResolver(network Network, path string) *Resolver {
	r := &Resolver{network: network, path: path, known: loadRemembered(path), latest: make(map[string]*lookup)}
	r.running, r.stop = context.WithCancel(context.Background())
	return r
}

// loadRemembered reads the resolver's file. It returns an empty map if the file is missing or damaged.
func loadRemembered(path string) map[string]remembered {
	data, err := os.ReadFile(path)
	if err != nil {
		return make(map[string]remembered)
	}

	var known map[string]remembered
	if err := json.Unmarshal(data, &known); err != nil || known == nil {
		return make(map[string]remembered)
	}

	return known
}

// Close cancels the lookups in progress and waits for them to return. It is safe to call more than once.
func (r *Resolver) Close() {
	r.mu.Lock()
	r.stop()
	r.mu.Unlock()

	r.lookups.Wait()
}

// Save writes the remembered addresses to the resolver's file if they have changed. If the write fails, Save returns
// the error, and the next call tries again. Calls of Save must not overlap.
func (r *Resolver) Save() error {
	r.mu.Lock()
	known := maps.Clone(r.known)
	changed := r.unsaved
	r.unsaved = false
	r.mu.Unlock()

	if !changed || r.path == "" {
		return nil
	}

	err := disk.WriteFile(r.path, func(f *os.File) error { return json.NewEncoder(f).Encode(known) })
	if err != nil {
		r.mu.Lock()
		r.unsaved = true
		r.mu.Unlock()
	}

	return err
}

// Resolve returns all IP addresses for a host:port address, IPv4 first. An empty host resolves to the wildcard address.
//
// If the host has remembered addresses, Resolve waits at most 200 ms for DNS before it returns them. Otherwise it waits
// for the lookup or until ctx is canceled, and fails if it gets no address.
func (r *Resolver) Resolve(ctx context.Context, address string) ([]netip.AddrPort, error) {
	known, port, err := r.find(ctx, address)
	return withPort(known.Found, port), err
}

// Routes is like Resolve, but returns the addresses in the order in which to dial them. The address of the last
// successful handshake comes first if DNS still lists it, and last otherwise. Port 0 marks a placeholder address, for
// which Routes fails without querying DNS.
func (r *Resolver) Routes(ctx context.Context, address string) ([]netip.AddrPort, error) {
	if _, port, _ := net.SplitHostPort(address); port == "0" {
		return nil, fmt.Errorf("%s is only a placeholder for an address", address)
	}

	known, port, err := r.find(ctx, address)
	if err != nil {
		return nil, err
	}

	ips := slices.Clone(known.Found)
	if i := slices.Index(ips, known.Good); i >= 0 {
		ips[0], ips[i] = ips[i], ips[0]
	} else if known.Good.IsValid() {
		ips = append(ips, known.Good)
	}

	return withPort(ips, port), nil
}

// Route returns the one IP address to which UDP packets for a host:port address should go. It prefers the address of
// the last successful handshake. Route never waits for DNS, so it fails if the host hasn't been resolved before.
func (r *Resolver) Route(address string) (netip.AddrPort, error) {
	noWait, cancel := context.WithCancel(context.Background())
	cancel()

	known, port, err := r.find(noWait, address)
	if err != nil {
		return netip.AddrPort{}, err
	}

	if known.Good.IsValid() {
		return netip.AddrPortFrom(known.Good, port), nil
	}
	return netip.AddrPortFrom(known.Found[0], port), nil
}

// Bind calls listen with address, after replacing a host name by its first IP address. If a remembered IP address no
// longer belongs to this machine, Bind waits for DNS and tries once more. Bind returns any error from Resolve or
// listen.
func (r *Resolver) Bind(address string, listen func(string) (net.Listener, error)) (net.Listener, error) {
	host, isName := nameIn(address)
	if !isName {
		return listen(address)
	}

	resolveAndListen := func() (net.Listener, error) {
		resolved, err := r.Resolve(r.running, address)
		if err != nil {
			return nil, err
		}
		return listen(resolved[0].String())
	}

	listener, err := resolveAndListen()
	if errors.Is(err, syscall.EADDRNOTAVAIL) {
		<-r.lookUp(host).done
		return resolveAndListen()
	}

	return listener, err
}

// Unresolved looks up the host names in the given host:port addresses. It returns the names, in sorted order, that DNS
// fails to resolve before ctx is canceled. Names without remembered addresses are left out.
func (r *Resolver) Unresolved(ctx context.Context, addresses []string) []string {
	lookups := make(map[string]*lookup)
	for _, address := range addresses {
		if host, isName := nameIn(address); isName {
			lookups[host] = r.lookUp(host)
		}
	}

	var names []string
	for host, query := range lookups {
		select {
		case <-query.done:
		case <-ctx.Done():
		}

		r.mu.Lock()
		failed := query.ended.IsZero() || query.err != nil
		if failed && len(r.known[host].Found) > 0 {
			names = append(names, host)
		}
		r.mu.Unlock()
	}

	slices.Sort(names)
	return names
}

// confirm remembers that a TLS handshake with the node at a host:port address succeeded at the given IP address.
func (r *Resolver) confirm(address string, ip netip.Addr) {
	host, isName := nameIn(address)
	if !isName {
		return
	}

	r.mu.Lock()
	defer r.mu.Unlock()

	known := r.known[host]
	if known.Good != ip {
		known.Good = ip
		r.known[host] = known
		r.unsaved = true
	}
}

// nameIn returns the host part of a host:port address, and reports whether it is a name rather than an IP address.
func nameIn(address string) (host string, isName bool) {
	host, _, _ = net.SplitHostPort(address)
	_, err := netip.ParseAddr(host)
	return host, host != "" && err != nil
}

func withPort(ips []netip.Addr, port uint16) []netip.AddrPort {
	var addresses []netip.AddrPort
	for _, ip := range ips {
		addresses = append(addresses, netip.AddrPortFrom(ip, port))
	}

	return addresses
}

// find parses a host:port address and resolves its host. On success, the result has at least one address in Found.
func (r *Resolver) find(ctx context.Context, address string) (remembered, uint16, error) {
	host, portText, splitErr := net.SplitHostPort(address)
	port, portErr := strconv.ParseUint(portText, 10, 16)
	if splitErr != nil || portErr != nil {
		return remembered{}, 0, fmt.Errorf("%q is not HOST:PORT", address)
	}

	if host == "" {
		host = "::"
	}
	if ip, err := netip.ParseAddr(host); err == nil {
		return remembered{Found: []netip.Addr{ip.Unmap()}}, uint16(port), nil
	}

	known, err := r.findName(ctx, host)
	return known, uint16(port), err
}

// findName looks up a host name, and falls back to its remembered addresses if DNS fails or takes too long.
func (r *Resolver) findName(ctx context.Context, host string) (remembered, error) {
	query := r.lookUp(host)

	var fallBack <-chan time.Time
	r.mu.Lock()
	if len(r.known[host].Found) > 0 {
		fallBack = time.After(time.Until(query.began.Add(lookupWait)))
	}
	r.mu.Unlock()

	select {
	case <-query.done:
	case <-fallBack:
	case <-ctx.Done():
	}

	r.mu.Lock()
	defer r.mu.Unlock()

	known := r.known[host]
	if len(known.Found) == 0 {
		return remembered{}, query.err
	}

	return known, nil
}

// lookUp starts a lookup of host in the background and returns it. If a lookup of host is in progress or has just
// finished, lookUp returns that lookup instead.
func (r *Resolver) lookUp(host string) *lookup {
	r.mu.Lock()
	defer r.mu.Unlock()

	latest := r.latest[host]
	if latest != nil && (latest.ended.IsZero() || time.Since(latest.ended) < lookupReuse) {
		return latest
	}

	query := &lookup{
		began: time.Now(),
		done:  make(chan struct{}),
		err:   fmt.Errorf("look up %s: %w", host, errNoAnswer),
	}
	if r.running.Err() != nil {
		close(query.done)
		return query
	}

	r.latest[host] = query
	r.lookups.Go(func() {
		defer close(query.done)

		ctx, cancel := context.WithTimeout(r.running, lookupTimeout)
		defer cancel()

		ips, err := r.network.Lookup(ctx, host)
		r.store(host, query, ips, err)
	})

	return query
}

// store records the outcome of a lookup. A failed or empty lookup leaves the remembered addresses as they are.
func (r *Resolver) store(host string, query *lookup, ips []netip.Addr, err error) {
	for i := range ips {
		ips[i] = ips[i].Unmap()
	}
	slices.SortFunc(ips, netip.Addr.Compare)
	ips = slices.Compact(ips)

	r.mu.Lock()
	defer r.mu.Unlock()

	query.ended = time.Now()
	if err != nil {
		query.err = err
		return
	}
	if len(ips) == 0 {
		return // An empty result counts as no answer, so query.err keeps its initial value.
	}

	query.err = nil
	known := r.known[host]
	if !slices.Equal(known.Found, ips) {
		known.Found = ips
		r.known[host] = known
		r.unsaved = true
	}
}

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
	// lookupWait is how long after its start a lookup is waited for, if the name has remembered addresses.
	lookupWait    = 200 * time.Millisecond
	lookupTimeout = 30 * time.Second
	// lookupReuse is how long the result of a lookup is used before the name is looked up again.
	lookupReuse = time.Second
)

var errNoAnswer = errors.New("the DNS server has not answered")

// Resolver turns the host names of nodes into IP addresses, and remembers them in a file. While DNS fails or is slow,
// it returns the remembered addresses. Lookups run in the background until Close. Safe for concurrent use.
type Resolver struct {
	network Network
	path    string
	running context.Context // until Close
	stop    context.CancelFunc
	lookups sync.WaitGroup

	mu      sync.Mutex
	known   map[string]remembered // by host
	latest  map[string]*lookup    // by host
	unsaved bool
}

// remembered is what the file has of a name.
type remembered struct {
	// Found is the last answer of DNS that had addresses.
	Found []netip.Addr `json:"found"`
	// Good is where a node last completed a handshake. It outlasts wrong answers of DNS.
	Good netip.Addr `json:"good,omitzero"`
}

// lookup is one question to DNS.
type lookup struct {
	began, ended time.Time
	done         chan struct{}
	err          error // errNoAnswer until the lookup has ended
}

// NewResolver reads the addresses in the file at path. It ignores a missing or damaged file. With an empty path,
// addresses are remembered only in memory.
func NewResolver(network Network, path string) *Resolver {
	r := &Resolver{network: network, path: path, latest: make(map[string]*lookup)}
	if data, err := os.ReadFile(path); err != nil || json.Unmarshal(data, &r.known) != nil || r.known == nil {
		r.known = make(map[string]remembered)
	}
	r.running, r.stop = context.WithCancel(context.Background())
	return r
}

// Close ends the lookups. It may be called more than once.
func (r *Resolver) Close() {
	r.mu.Lock()
	r.stop()
	r.mu.Unlock()
	r.lookups.Wait()
}

// Save writes the addresses to the file, if they have changed. Calls must not overlap.
func (r *Resolver) Save() error {
	r.mu.Lock()
	known, unsaved := maps.Clone(r.known), r.unsaved
	r.unsaved = false
	r.mu.Unlock()
	if !unsaved || r.path == "" {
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

// Resolve returns all IP addresses of host:port, IPv4 first. An empty host is the unspecified address. Resolve waits
// for DNS until ctx ends only if it remembers no address of the name.
func (r *Resolver) Resolve(ctx context.Context, address string) ([]netip.AddrPort, error) {
	known, port, err := r.find(ctx, address)
	return withPort(known.Found, port), err
}

// Routes is like Resolve, but returns the addresses at which to look for one node, the best first. They include the
// address at which it answered last. Port 0 marks a placeholder, for which Routes asks no DNS server.
func (r *Resolver) Routes(ctx context.Context, address string) ([]netip.AddrPort, error) {
	if _, port, _ := net.SplitHostPort(address); port == "0" {
		return nil, fmt.Errorf("%s is only a placeholder for an address", address)
	}
	known, port, err := r.find(ctx, address)
	ips := slices.Clone(known.Found)
	if i := slices.Index(ips, known.Good); i >= 0 {
		ips[0], ips[i] = ips[i], ips[0]
	} else if known.Good.IsValid() {
		ips = append(ips, known.Good)
	}
	return withPort(ips, port), err
}

// Route returns the address for a packet to a node: that of the last handshake, if there was one. It never waits.
func (r *Resolver) Route(address string) (netip.AddrPort, error) {
	ended, cancel := context.WithCancel(context.Background())
	cancel()
	known, port, err := r.find(ended, address)
	if err != nil {
		return netip.AddrPort{}, err
	}
	if known.Good.IsValid() {
		return netip.AddrPortFrom(known.Good, port), nil
	}
	return netip.AddrPortFrom(known.Found[0], port), nil
}

// Bind calls listen with an address in which a host name is replaced by its first IP address. If the machine no longer
// has a remembered address, Bind waits for DNS and tries again.
func (r *Resolver) Bind(address string, listen func(string) (net.Listener, error)) (net.Listener, error) {
	host, isName := nameIn(address)
	if !isName {
		return listen(address)
	}
	try := func() (net.Listener, error) {
		all, err := r.Resolve(r.running, address)
		if err != nil {
			return nil, err
		}
		return listen(all[0].String())
	}
	lis, err := try()
	if errors.Is(err, syscall.EADDRNOTAVAIL) {
		<-r.lookUp(host).done
		return try()
	}
	return lis, err
}

// Unresolved returns the names in addresses that DNS doesn't resolve before ctx ends, but that have remembered
// addresses.
func (r *Resolver) Unresolved(ctx context.Context, addresses []string) (names []string) {
	lookups := make(map[string]*lookup)
	for _, address := range addresses {
		if host, isName := nameIn(address); isName {
			lookups[host] = r.lookUp(host)
		}
	}
	for host, l := range lookups {
		select {
		case <-l.done:
		case <-ctx.Done():
		}
		r.mu.Lock()
		if (l.ended.IsZero() || l.err != nil) && len(r.known[host].Found) > 0 {
			names = append(names, host)
		}
		r.mu.Unlock()
	}
	slices.Sort(names)
	return names
}

// confirm remembers that the node at host:port has completed a handshake at an IP address.
func (r *Resolver) confirm(address string, at netip.Addr) {
	host, isName := nameIn(address)
	r.mu.Lock()
	defer r.mu.Unlock()
	if known := r.known[host]; isName && known.Good != at {
		known.Good = at
		r.known[host], r.unsaved = known, true
	}
}

// nameIn returns the host of host:port, and reports whether it is a name and not an IP address.
func nameIn(address string) (host string, isName bool) {
	host, _, _ = net.SplitHostPort(address)
	_, err := netip.ParseAddr(host)
	return host, host != "" && err != nil
}

func withPort(ips []netip.Addr, port uint16) (out []netip.AddrPort) {
	for _, ip := range ips {
		out = append(out, netip.AddrPortFrom(ip, port))
	}
	return out
}

// find returns at least one IP address of host:port, or an error.
func (r *Resolver) find(ctx context.Context, address string) (remembered, uint16, error) {
	host, number, err := net.SplitHostPort(address)
	port, portErr := strconv.ParseUint(number, 10, 16)
	if err != nil || portErr != nil {
		return remembered{}, 0, fmt.Errorf("%q is not HOST:PORT", address)
	}
	if host == "" {
		host = "::"
	}
	if ip, err := netip.ParseAddr(host); err == nil {
		return remembered{Found: []netip.Addr{ip.Unmap()}}, uint16(port), nil
	}
	l := r.lookUp(host)
	var enough <-chan time.Time
	r.mu.Lock()
	if len(r.known[host].Found) > 0 {
		enough = time.After(time.Until(l.began.Add(lookupWait)))
	}
	r.mu.Unlock()
	select {
	case <-l.done:
	case <-enough:
	case <-ctx.Done():
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if known := r.known[host]; len(known.Found) > 0 {
		return known, uint16(port), nil
	}
	return remembered{}, 0, l.err
}

// lookUp returns a running or recent lookup of a name, or starts one.
func (r *Resolver) lookUp(host string) *lookup {
	r.mu.Lock()
	defer r.mu.Unlock()
	if l := r.latest[host]; l != nil && (l.ended.IsZero() || time.Since(l.ended) < lookupReuse) {
		return l
	}
	l := &lookup{began: time.Now(), done: make(chan struct{}), err: fmt.Errorf("look up %s: %w", host, errNoAnswer)}
	if r.running.Err() != nil {
		close(l.done)
		return l
	}
	r.latest[host] = l
	r.lookups.Go(func() {
		defer close(l.done)
		ctx, cancel := context.WithTimeout(r.running, lookupTimeout)
		defer cancel()
		ips, err := r.network.Lookup(ctx, host)
		r.store(host, l, ips, err)
	})
	return l
}

// store ends a lookup.
func (r *Resolver) store(host string, l *lookup, ips []netip.Addr, err error) {
	for i := range ips {
		ips[i] = ips[i].Unmap()
	}
	slices.SortFunc(ips, netip.Addr.Compare)
	ips = slices.Compact(ips)
	r.mu.Lock()
	defer r.mu.Unlock()
	l.ended = time.Now()
	if err != nil || len(ips) > 0 {
		l.err = err
	}
	if known := r.known[host]; l.err == nil && !slices.Equal(known.Found, ips) {
		known.Found = ips
		r.known[host], r.unsaved = known, true
	}
}

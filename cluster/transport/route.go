package transport

import (
	"context"
	"errors"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"pier/internal/model"
)

const (
	// searchTimeout limits the test of a route.
	searchTimeout = 2 * time.Second
	// directGrace is how much longer than a detour the direct link may take to connect, and still be preferred.
	directGrace = 300 * time.Millisecond
	// progressWindow is how long before the test of a route a connection must have delivered data to count as alive.
	progressWindow = 500 * time.Millisecond
	// maxHelpers is how many other members one search asks for a tunnel.
	maxHelpers = 2
)

// pathKind says how a connection reaches a member.
type pathKind int

const (
	// overDirectLink connects to the member's own address.
	overDirectLink pathKind = iota
	// throughHelper asks another member for a tunnel.
	throughHelper
	// overSpare takes a connection that the member has opened to this node.
	overSpare
)

// path is one way to reach a member. Paths can be compared with ==.
type path struct {
	kind pathKind
	// via is the helper that provides the tunnel. It is empty for the other kinds.
	via model.NodeID
}

var (
	direct  = path{kind: overDirectLink}
	reverse = path{kind: overSpare}
)

func tunnelVia(helper model.NodeID) path { return path{kind: throughHelper, via: helper} }

// route is the way in which this node currently opens connections to one member.
type route struct {
	spare      chan net.Conn // holds the member's latest spare connection
	dialFailed atomic.Bool   // whether a dial has failed since the last search

	mu   sync.Mutex
	path path
	// valid is canceled when the path changes or the port is closed.
	valid      context.Context
	invalidate context.CancelFunc
}

func (p *Port) routeTo(id model.NodeID) *route {
	if r, ok := p.routes.Load(id); ok {
		return r.(*route)
	}

	created := &route{spare: make(chan net.Conn, 1)}
	created.valid, created.invalidate = context.WithCancel(p.running)

	r, _ := p.routes.LoadOrStore(id, created)
	return r.(*route)
}

func (r *route) current() (taken path, valid context.Context) {
	r.mu.Lock()
	defer r.mu.Unlock()

	return r.path, r.valid
}

// Detoured reports whether this node reaches a member over a detour, because the direct link is broken.
func (p *Port) Detoured(id model.NodeID) bool {
	taken, _ := p.routeTo(id).current()
	return taken != direct
}

// DialMember is like Dial, and returns the same errors, but takes the detour that CheckRoute has chosen for the member,
// if there is one. It starts over if the route changes in the meantime.
func (p *Port) DialMember(ctx context.Context, proto string, id model.NodeID, address string) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, handshakeTimeout)
	defer cancel()

	dial := func(taken path, valid context.Context) (net.Conn, error) {
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()

		stop := context.AfterFunc(valid, cancel)
		defer stop()

		if taken == direct {
			return p.Dial(ctx, proto, id, address)
		}
		return p.dialOver(ctx, proto, id, taken)
	}

	r := p.routeTo(id)
	for {
		taken, valid := r.current()
		conn, err := dial(taken, valid)

		routeChanged := valid.Err() != nil && p.running.Err() == nil
		if !routeChanged {
			r.dialFailed.Store(err != nil && !errors.Is(err, context.Canceled))
			return conn, err
		}

		if err == nil {
			_ = conn.Close()
		}
	}
}

// RouteInDoubt reports whether a member needs CheckRoute even though it responds. That is the case during a detour, and
// after a failed dial, because a firewall may block only new connections.
func (p *Port) RouteInDoubt(id model.NodeID) bool {
	return p.Detoured(id) || p.routeTo(id).dialFailed.Load()
}

// CheckRoute chooses the route to a member, which takes a few seconds at most. responds says whether the member has
// responded to the latest probe. helpers lists the members that support ProtoDetour, and have working direct links to
// both this node and that member, starting with the best. Calls for the same member must not overlap.
//
// CheckRoute reports whether the route has changed. The caller should then stop reusing its ProtoPeer connections.
func (p *Port) CheckRoute(ctx context.Context, id model.NodeID, responds bool, helpers []model.NodeID) bool {
	r := p.routeTo(id)
	current, _ := r.current()
	dialFailed := r.dialFailed.Swap(false)

	// The failed probe has taken a second, so a link that was dead for all of it has been silent since before this time.
	recently := time.Now().Add(-progressWindow)
	isDelivering := func(c *trackedConn) bool { return c.lastProgress().After(recently) }

	chosen := p.chooseRoute(ctx, id, responds && !dialFailed, helpers)
	if chosen == current || ctx.Err() != nil {
		return false
	}

	// A congested link also fails probes and dials, but still delivers data. Its transfers must continue.
	old := p.open(func(c *trackedConn) bool { return c.id == id && c.dialed && c.followsRoute() })
	if responds || slices.ContainsFunc(old, isDelivering) {
		isOnlyCongested := current == direct && !dialFailed
		return !isOnlyCongested && p.setRoute(id, chosen)
	}

	// Both ends close the dead connections now, so that their requests are repeated without waiting for a timeout.
	p.reportAbandoned(ctx, id, chosen)
	defer closeAll(old)

	return p.setRoute(id, chosen)
}

// chooseRoute tests the routes to a member, and returns the one to take. If the current route works, the only
// alternative is the direct link.
func (p *Port) chooseRoute(ctx context.Context, id model.NodeID, works bool, helpers []model.NodeID) path {
	// The detours are tested first. A member that is merely slow has then proven that it can respond again, and its
	// direct link gets a fair test.
	if !works {
		began := time.Now()
		if detour, found := p.findDetour(ctx, id, helpers); found {
			if p.connectsDirectly(ctx, id, time.Since(began)+directGrace) {
				return direct
			}
			return detour
		}
	}

	current, _ := p.routeTo(id).current()
	if current != direct && p.connectsDirectly(ctx, id, searchTimeout) {
		return direct
	}

	return current
}

// findDetour returns the first detour over which the member completes a handshake. It prefers the current one.
func (p *Port) findDetour(ctx context.Context, id model.NodeID, helpers []model.NodeID) (path, bool) {
	r := p.routeTo(id)

	var candidates []path
	for _, helper := range helpers[:min(len(helpers), maxHelpers)] {
		candidates = append(candidates, tunnelVia(helper))
	}
	if len(r.spare) > 0 {
		candidates = append(candidates, reverse)
	}

	current, _ := r.current()
	hasWorkingHelper := current.kind == throughHelper && slices.Contains(helpers, current.via)
	if hasWorkingHelper || slices.Contains(candidates, current) {
		others := slices.DeleteFunc(candidates, func(candidate path) bool { return candidate == current })
		candidates = slices.Insert(others, 0, current)
	}
	if len(candidates) == 0 {
		return direct, false
	}

	ctx, cancel := context.WithTimeout(ctx, searchTimeout)
	defer cancel()

	conn, detour, err := dialFirst(ctx, candidates, func(ctx context.Context, candidate path) (net.Conn, error) {
		return p.dialOver(ctx, ProtoPeer, id, candidate)
	})
	if err != nil {
		return direct, false
	}

	_ = conn.Close()
	return detour, true
}

// connectsDirectly reports whether a member completes a handshake over the direct link in time.
func (p *Port) connectsDirectly(ctx context.Context, id model.NodeID, timeout time.Duration) bool {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()

	conn, err := p.dialOver(ctx, ProtoPeer, id, direct)
	if err != nil {
		return false
	}

	_ = conn.Close()
	return true
}

// reportAbandoned asks a member to close its ends of this node's connections. A relayed request on such a connection
// would otherwise keep its upload locked. If the message is lost, the member's timeouts end those requests later.
func (p *Port) reportAbandoned(ctx context.Context, id model.NodeID, over path) {
	ctx, cancel := context.WithTimeout(ctx, searchTimeout)
	defer cancel()

	conn, err := p.request(ctx, id, over, detourRequest{kind: closeAbandoned})
	if err != nil {
		return
	}
	defer func() { _ = conn.Close() }()

	// The member closes this connection when it is done. A new connection that overtook the message would be closed too.
	deadline, _ := ctx.Deadline()
	_ = conn.SetReadDeadline(deadline)
	_, _ = conn.Read(make([]byte, 1))
}

// setRoute makes new connections to a member take a path, and reports whether that is a change. The old connections
// stay open, but Raft's accept no further request; see trackedConn.retired.
func (p *Port) setRoute(id model.NodeID, next path) bool {
	r := p.routeTo(id)

	r.mu.Lock()
	defer r.mu.Unlock()

	if r.path == next {
		return false
	}

	r.path = next
	r.invalidate()
	r.valid, r.invalidate = context.WithCancel(p.running)

	for _, conn := range p.open(func(c *trackedConn) bool { return c.id == id && c.dialed && c.proto == ProtoRaft }) {
		conn.retired.Store(true)
	}

	switch next.kind {
	case overDirectLink:
		p.cfg.Logger.Info("no longer taking a detour to a node", "peer", id)
	case overSpare:
		p.cfg.Logger.Warn("can't connect to a node; taking a detour over connections that it opens", "peer", id)
	case throughHelper:
		p.cfg.Logger.Warn("can't connect to a node; taking a detour through another one", "peer", id,
			"through", next.via)
	}

	return true
}

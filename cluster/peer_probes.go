package cluster

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"pier/internal/model"
	"pier/internal/peerrpc"
	"pier/internal/peerstats"
	"pier/internal/wait"
)

const (
	// probeTimeout is how long a peer may take to respond, on top of its usual round trips, before it counts as silent.
	probeTimeout = time.Second

	// A busy node probes its peers every busyProbeInterval, but sends at most one probe per probeGap on average. A node
	// counts as busy for busyTime after it last needed another node for a request.
	busyProbeInterval = 250 * time.Millisecond
	probeGap          = 100 * time.Millisecond
	busyTime          = 10 * time.Second

	// An idle leader still has to probe often, because a node that can't connect to it has no way to tell it so. So does a
	// node with a broken link, because the leader would replace a peer whose return goes unnoticed.
	watchfulProbeInterval = time.Second
	// idleProbeInterval is short enough to keep the connections open.
	idleProbeInterval = idleConnTimeout * 2 / 3
)

// prober regularly asks the voters and the storage nodes for their reports, and notes in Config.PeerStats how they
// respond. It uses the same connections as forwarded commands and reads, so it fails whenever they do. Gossip can't
// replace it, because gossip also counts a node that responds only over UDP or through a third node.
type prober struct {
	node   *node
	needed atomic.Int64 // when a request last needed another node, in Unix nanoseconds

	reports sync.Map // maps a peer's ID to its report, if it has responded to the last probe
	hangs   sync.Map // maps a peer's ID to the DiskHangs of its last report, however old that is

	probes      peerTasks // the regular probes in flight
	routeChecks peerTasks
	spareOffers peerTasks
}

// peerTasks runs at most one goroutine for each peer.
type peerTasks struct {
	running sync.Map // the set of peers that have a goroutine
	all     sync.WaitGroup
}

// start runs task in a goroutine, unless the peer's previous task is still running.
func (t *peerTasks) start(id model.NodeID, task func()) {
	if _, isRunning := t.running.LoadOrStore(id, nil); isRunning {
		return
	}

	t.all.Go(func() {
		defer t.running.Delete(id)
		task()
	})
}

func (t *peerTasks) wait() { t.all.Wait() }

// noteBusy makes the probes frequent for a while.
func (p *prober) noteBusy() { p.needed.Store(time.Now().UnixNano()) }

// targets returns the peers that requests may have to wait for. Nothing waits for a cache node, unless it votes. A peer
// also remains a target until its detour has ended.
func (p *prober) targets() []model.NodeID {
	var ids []model.NodeID
	for _, n := range p.node.Nodes() {
		if n.ID != p.node.id && (n.Votes || n.Capacity > 0 || p.node.port.Detoured(n.ID)) {
			ids = append(ids, n.ID)
		}
	}

	return ids
}

// run sends the regular probes until ctx is canceled.
func (p *prober) run(ctx context.Context) error {
	defer p.routeChecks.wait()
	defer p.spareOffers.wait()
	defer p.probes.wait()

	p.noteBusy() // A new node should learn the distances before its first request.

	var lastRound time.Time
	var targets []model.NodeID

	wait.Every(ctx, busyProbeInterval, func() {
		p.node.noteContact()

		if time.Since(lastRound).Round(busyProbeInterval) < p.interval(targets) {
			return
		}

		lastRound = time.Now()
		targets = p.targets()

		for _, id := range targets {
			p.probes.start(id, func() {
				p.probe(ctx, id)
				p.maintainRoute(ctx, id)
			})
		}
	})

	return nil
}

// interval returns the time between two rounds of probes to the given peers.
func (p *prober) interval(peers []model.NodeID) time.Duration {
	shortest := time.Duration(len(peers)) * probeGap
	hasTrouble := func(id model.NodeID) bool {
		r, _ := p.lastReport(context.Background(), id)
		return p.linkTo(id).Silent || r.Links[p.node.id].Silent
	}

	switch {
	case time.Since(time.Unix(0, p.needed.Load())) < busyTime:
		return shortest
	case p.node.raft.Leading() || slices.ContainsFunc(peers, hasTrouble):
		return max(shortest, watchfulProbeInterval)
	default:
		return idleProbeInterval
	}
}

// probe asks a peer for its report, and records the outcome.
func (p *prober) probe(ctx context.Context, id model.NodeID) {
	stats := p.node.cfg.PeerStats

	bounded, cancel := context.WithTimeout(ctx, probeTimeout+min(2*stats.Of(id).RoundTrip, probeTimeout/4))
	defer cancel()

	delay := time.AfterFunc(2*stats.Of(id).HedgeDelay(), func() { stats.NoteDelay(id) })
	defer delay.Stop()

	start := time.Now()
	r, err := p.node.report(bounded, id)

	switch {
	case err == nil:
		stats.NoteResponse(id, time.Since(start), r.hasSlowDisk())
		p.reports.Store(id, r)
		p.hangs.Store(id, r.DiskHangs)
	case ctx.Err() == nil:
		stats.NoteSilence(id)
		p.reports.Delete(id)
	}
}

// probeAll brings the record of all peers up to date, which takes about a second if one of them is silent.
func (p *prober) probeAll(ctx context.Context) {
	peerrpc.Each(p.targets(), func(_ int, id model.NodeID) { p.probe(ctx, id) })
}

// links returns what the latest probes say about this node's connections.
func (p *prober) links() map[model.NodeID]peerstats.Link {
	links := make(map[model.NodeID]peerstats.Link)
	for _, id := range p.targets() {
		links[id] = p.linkTo(id)
	}

	return links
}

// linkTo describes the direct link to a peer. A detour doesn't repair that link, so the link remains silent for the
// status, the safety checks and the choice of the leader.
func (p *prober) linkTo(id model.NodeID) peerstats.Link {
	link := p.node.cfg.PeerStats.Of(id).Link
	if p.node.port.Detoured(id) {
		link.Silent = true
		link.Shaky = true
	}

	return link
}

// maintainRoute passes the outcome of a probe on to the cluster port, which takes detours around broken links. Each
// task ends with a pause, which limits the attempts however frequent the probes are.
func (p *prober) maintainRoute(ctx context.Context, id model.NodeID) {
	port := p.node.port
	r, err := p.lastReport(ctx, id)
	responds := err == nil

	if !responds || port.RouteInDoubt(id) {
		p.routeChecks.start(id, func() {
			if changed := port.CheckRoute(ctx, id, responds, p.helpersFor(ctx, id)); changed {
				p.node.peers.reconnect()
			}
			_ = wait.Sleep(ctx, watchfulProbeInterval)
		})
	}

	// Only a peer that probes this node would ever use a spare connection.
	if _, isProbed := r.Links[p.node.id]; isProbed && !port.Detoured(id) {
		p.spareOffers.start(id, func() {
			_ = port.OfferSpares(ctx, id) // The next response to a probe starts another attempt.
			_ = wait.Sleep(ctx, watchfulProbeInterval)
		})
	}
}

// helpersFor returns the peers that could forward this node's connections to the target, starting with the nearest. A
// dead node soon has none, because all peers report it as silent.
func (p *prober) helpersFor(ctx context.Context, target model.NodeID) []model.NodeID {
	var helpers []model.NodeID
	for _, id := range p.targets() {
		r, err := p.lastReport(ctx, id)
		if id != target && err == nil && !p.linkTo(id).Silent && !r.Links[target].Silent {
			helpers = append(helpers, id)
		}
	}

	slices.SortFunc(helpers, func(a, b model.NodeID) int {
		return cmp.Or(
			cmp.Compare(p.zoneCrossings(a, target), p.zoneCrossings(b, target)),
			cmp.Compare(p.distanceVia(ctx, a, target), p.distanceVia(ctx, b, target)),
		)
	})
	return helpers
}

// zoneCrossings returns how often the way from this node through a helper to the target changes its zone. Distances
// alone wouldn't show a narrow link.
func (p *prober) zoneCrossings(helper, target model.NodeID) int {
	zone := p.node.recordOf(helper).Zone

	crossings := 0
	for _, end := range []model.NodeID{p.node.id, target} {
		if p.node.recordOf(end).Zone != zone {
			crossings++
		}
	}

	return crossings
}

// distanceVia returns the round-trip time from this node through a helper to the target, as far as it is known.
func (p *prober) distanceVia(ctx context.Context, helper, target model.NodeID) time.Duration {
	r, _ := p.lastReport(ctx, helper)
	return p.linkTo(helper).Distance + r.Links[target].Distance
}

// lastReport returns a member's latest report without contacting it. It fails if the member is silent.
func (p *prober) lastReport(_ context.Context, id model.NodeID) (report, error) {
	if id == p.node.id {
		return p.node.ownReport(), nil
	}

	r, responds := p.reports.Load(id)
	if !responds {
		return report{}, errSilent
	}

	return r.(report), nil
}

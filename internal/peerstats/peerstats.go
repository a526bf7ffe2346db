// Package peerstats keeps a node's one record of how its peers perform. Package cluster fills it from regular probes,
// and package blobsync from its transfers. Replication, reads, the choice of the leader and the status all consult it.
// Start reading at Health, which defines the words for the health of a peer.
//
// The record is only a hint. It decides which peer is asked first and how long a request waits, but never whether data
// counts as safe.
package peerstats

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"pier/internal/model"
	"pier/internal/timing"
)

const (
	// MinHedgeDelay is the shortest time for which a request waits for one peer before it turns to another. It covers the
	// ordinary delays of a busy machine, so that a healthy cluster does no work twice.
	MinHedgeDelay = 200 * time.Millisecond

	// The time for which Avoid makes downloads prefer other peers doubles from minAvoidTime up to maxAvoidTime.
	minAvoidTime = time.Second
	maxAvoidTime = 30 * time.Second

	// recoveryTime is how long a peer counts as shaky after it has begun to respond again. The links to a peer that
	// returns don't all recover at the same moment.
	recoveryTime = 5 * time.Second

	// maxProbeAge is how long the result of a probe stays valid. It matters only if a peer is no longer probed.
	maxProbeAge = time.Minute

	// A transfer says more about bandwidth than about latency if it has at least largeTransfer bytes, or has at least
	// smallTransfer bytes and is slow.
	largeTransfer = 1 << 20
	smallTransfer = 16 << 10
)

// Link describes the connection from one node to a peer. Nodes send it to each other as JSON.
type Link struct {
	// Silent is true if the peer hasn't responded to the last probe. Shaky is also true for a few seconds afterwards.
	Silent, Shaky bool `json:",omitempty"`
	// Distance is the shortest recent round-trip time. It is 0 while unknown.
	Distance time.Duration `json:",omitempty"`
}

// Peer describes how a peer has performed lately. The zero value describes a peer about which nothing bad is known.
type Peer struct {
	Link
	slowDisk bool

	// SilentFor is the time since the probes began to fail. It is 0 unless the peer is silent.
	SilentFor time.Duration

	// Avoided is true if the peer has recently failed a download, or was slower than another peer.
	Avoided bool

	// RoundTrip is the typical round-trip time. It is 0 while unknown.
	RoundTrip time.Duration
	// Speed is the typical speed of blob transfers, in bytes per second. It is 0 while unknown.
	Speed float64
}

// HedgeDelay returns how long a request waits for a sign of progress before it turns to another peer.
func (p Peer) HedgeDelay() time.Duration { return MinHedgeDelay + 4*p.RoundTrip }

// IsMuchFarther reports whether one round-trip time exceeds another by more than is usual within one site.
func IsMuchFarther(distance, than time.Duration) bool { return distance > 2*than+5*time.Millisecond }

// Table holds the record of each peer. The zero value is ready to use, and safe for concurrent use.
type Table struct {
	// RoundTrips counts the round-trip times of all probes that got a response.
	RoundTrips timing.Histogram

	mu      sync.Mutex
	records map[model.NodeID]*record
}

type record struct {
	silent     bool
	slowDisk   bool
	probed     time.Time
	fellSilent time.Time
	recovered  time.Time
	roundTrips timing.Window

	penalty Penalty

	received atomic.Int64

	// secondsPerByte is a moving average. Unlike an average of speeds, it isn't dominated by a few instant transfers.
	secondsPerByte float64

	// usable is canceled and replaced by each probe that finds the peer unusable.
	usable    context.Context
	endUsable context.CancelFunc
}

// with calls use with a peer's record, while it holds the lock.
func (t *Table) with(id model.NodeID, use func(*record)) {
	t.mu.Lock()
	defer t.mu.Unlock()

	if t.records == nil {
		t.records = make(map[model.NodeID]*record)
	}

	r := t.records[id]
	if r == nil {
		r = &record{}
		r.usable, r.endUsable = context.WithCancel(context.Background())
		t.records[id] = r
	}

	use(r)
}

// Of returns what is known about a peer.
func (t *Table) Of(id model.NodeID) (peer Peer) {
	t.with(id, func(r *record) {
		if time.Since(r.probed) > maxProbeAge {
			r.silent = false
			r.slowDisk = false
		}

		if r.silent {
			peer.SilentFor = time.Since(r.fellSilent)
		}

		peer.Silent = r.silent
		peer.Shaky = r.silent || time.Since(r.recovered) < recoveryTime
		peer.slowDisk = r.slowDisk
		peer.Avoided = r.penalty.Active()

		peer.Distance, peer.RoundTrip, _ = r.roundTrips.Summary()
		if r.secondsPerByte > 0 {
			peer.Speed = 1 / r.secondsPerByte
		}
	})

	return peer
}

// NoteResponse records that a peer has responded to a probe, and whether it has reported a slow disk.
func (t *Table) NoteResponse(id model.NodeID, roundTrip time.Duration, slowDisk bool) {
	t.RoundTrips.Observe(roundTrip)

	t.with(id, func(r *record) {
		if r.silent {
			r.recovered = time.Now()
		}

		r.probed = time.Now()
		r.silent = false
		r.slowDisk = slowDisk
		r.roundTrips.Add(roundTrip)

		if slowDisk {
			r.alert()
		}
	})
}

// NoteSilence records that a probe has failed or timed out.
func (t *Table) NoteSilence(id model.NodeID) {
	t.with(id, func(r *record) {
		if !r.silent {
			r.fellSilent = time.Now()
		}

		r.probed = time.Now()
		r.silent = true
		r.alert()
	})
}

// NoteDelay records that a probe is still waiting, although the peer usually responds much sooner.
func (t *Table) NoteDelay(id model.NodeID) { t.with(id, (*record).alert) }

// alert starts the functions that are waiting in AfterUnusable.
func (r *record) alert() {
	r.endUsable()
	r.usable, r.endUsable = context.WithCancel(context.Background())
}

// AfterUnusable calls do in a goroutine of its own as soon as a later probe is delayed or finds the peer unusable,
// unless stop is called first. A request can use it to give up on a peer that fails during a long operation.
func (t *Table) AfterUnusable(id model.NodeID, do func()) (stop func() bool) {
	t.with(id, func(r *record) { stop = context.AfterFunc(r.usable, do) })
	return stop
}

// Received returns the counter of the bytes that all downloads together have received from a peer.
func (t *Table) Received(id model.NodeID) (counter *atomic.Int64) {
	t.with(id, func(r *record) { counter = &r.received })
	return counter
}

// NoteTransfer records how long it has taken to transfer blobs to or from a peer. It ignores small transfers.
func (t *Table) NoteTransfer(id model.NodeID, bytes int64, elapsed time.Duration) {
	isSlow := bytes >= smallTransfer && elapsed >= MinHedgeDelay
	if bytes < largeTransfer && !isSlow {
		return
	}

	sample := elapsed.Seconds() / float64(bytes)
	t.with(id, func(r *record) {
		if r.secondsPerByte == 0 {
			r.secondsPerByte = sample
		}
		r.secondsPerByte += (sample - r.secondsPerByte) / 4
	})
}

// Avoid makes downloads prefer other peers for the time of a Penalty.
func (t *Table) Avoid(id model.NodeID) {
	t.with(id, func(r *record) { r.penalty.Impose() })
}

// Penalty is the time for which downloads avoid a supplier. The zero value is inactive, and safe for concurrent use.
type Penalty struct {
	mu     sync.Mutex
	until  time.Time
	length time.Duration
}

// Impose starts a penalty of a second, unless one is active. While the supplier keeps disappointing, that time doubles
// up to 30 seconds. A single hiccup therefore shifts little traffic to other suppliers.
func (p *Penalty) Impose() {
	p.mu.Lock()
	defer p.mu.Unlock()

	sinceLast := time.Since(p.until)
	if sinceLast < 0 {
		return
	}
	if sinceLast > maxAvoidTime {
		p.length = 0
	}

	p.length = min(max(2*p.length, minAvoidTime), maxAvoidTime)
	p.until = time.Now().Add(p.length)
}

// Active reports whether downloads should still avoid the supplier.
func (p *Penalty) Active() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return time.Now().Before(p.until)
}

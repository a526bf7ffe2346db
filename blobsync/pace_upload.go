package blobsync

import (
	"cmp"
	"maps"
	"math"
	"slices"
	"sync/atomic"
	"time"

	"pier/internal/model"
)

// A push's manifest waits for the part of an upload that a write quorum still lacks, and proxies end silent requests.
// An upload may therefore be ahead of that quorum only by what the quorum has copied within maxLag, or by
// pacer.minLead.
const (
	maxLag = 15 * time.Second

	// maxWritePause limits the wait of each write, so that a slowed upload never looks stalled.
	maxWritePause = 250 * time.Millisecond
	// pacedInterval replaces noticeInterval while a write waits for news from the tailers.
	pacedInterval = 50 * time.Millisecond
	// lateNotice is how long an upload stays slowed while a tailer doesn't respond.
	lateNotice = time.Second

	// Only one quorum tails an upload, and it may not be the fastest. So all nodes race for raceTime, by reading a slowed
	// upload from its origin. Races are rare, because they divide the origin's bandwidth.
	raceTime     = 3 * time.Second
	raceInterval = time.Minute
)

// tailProgress is the response to an uploadNotice.
type tailProgress struct {
	// Size is the number of bytes that the node has copied.
	Size int64
}

// pacer slows one upload down while the fastest write quorum falls behind.
type pacer struct {
	minLead int64         // in bytes
	limit   atomic.Int64  // the size up to which the upload may grow freely
	isHeld  chan struct{} // signals that a write is waiting

	// Only the goroutine that announces the upload uses these fields.
	samples   []paceSample           // the recent progress of the quorum, oldest first
	raceStart map[model.NodeID]int64 // the tailers' sizes when the current race began, or nil
	raceTurn  time.Time              // when the current race ends, or the next one may begin
}

type paceSample struct {
	time time.Time
	size int64
}

func newPacer(minLead int64) *pacer {
	p := &pacer{minLead: minLead, isHeld: make(chan struct{}, 1), raceTurn: time.Now().Add(raceTime)}
	p.limit.Store(minLead)
	return p
}

// hold delays a write that has brought the upload to size bytes, if that is too far ahead.
func (p *pacer) hold(size int64) {
	for began := time.Now(); size > p.limit.Load() && time.Since(began) < maxWritePause; {
		signal(p.isHeld)
		time.Sleep(pacedInterval / 5)
	}
}

func (p *pacer) lift() { p.limit.Store(math.MaxInt64) }

// update sets the limit, given how much of an upload of size bytes the quorum has copied.
func (p *pacer) update(copied, size int64) {
	// A quorum that has caught up owes no progress, and a new tailer starts from the beginning.
	if n := len(p.samples); n > 0 && copied < p.samples[n-1].size {
		p.samples = nil
	}
	if len(p.samples) > 0 && p.samples[0].size >= size {
		p.samples = nil
	}

	p.samples = append(p.samples, paceSample{time.Now(), copied})
	for len(p.samples) > 1 && time.Since(p.samples[1].time) >= maxLag {
		p.samples = p.samples[1:]
	}

	oldest := p.samples[0]
	if isStuck := oldest.size == copied && time.Since(oldest.time) >= maxLag; isStuck {
		p.lift() // Waiting doesn't help.
		return
	}
	p.limit.Store(copied + max(p.minLead, copied-oldest.size))
}

// race starts or ends a race if it is time to. At the end, it returns the tailers that were less than half as fast as
// the winner.
func (p *pacer) race(sizes map[model.NodeID]int64, isSlowed bool) (losers []model.NodeID) {
	if time.Now().Before(p.raceTurn) {
		return nil
	}
	if p.raceStart == nil {
		if isSlowed {
			p.raceStart = sizes
			p.raceTurn = time.Now().Add(raceTime)
		}
		return nil
	}

	var best int64
	for id, size := range sizes {
		best = max(best, size-p.raceStart[id])
	}
	for id, size := range sizes {
		if size-p.raceStart[id] < best/2 {
			losers = append(losers, id)
		}
	}

	p.raceStart = nil
	p.raceTurn = time.Now().Add(raceInterval)
	return losers
}

// copiedByQuorum returns how many bytes the fastest write quorum has. It returns false if this node is a quorum by
// itself, or if too few tailers have responded.
func (a *announcer) copiedByQuorum(sizes map[model.NodeID]int64) (int64, bool) {
	layout := a.layout()
	quorum := []model.NodeID{a.peers.ID()}
	if layout.Durable(quorum) {
		return 0, false
	}

	byProgress := func(x, y model.NodeID) int { return cmp.Compare(sizes[y], sizes[x]) }
	for _, id := range slices.SortedFunc(maps.Keys(sizes), byProgress) {
		quorum = append(quorum, id)
		if layout.Durable(quorum) {
			return sizes[id], true
		}
	}
	return 0, false
}

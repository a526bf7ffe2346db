package limits

import (
	"cmp"
	"context"
	"errors"
	"math"
	"net"
	"runtime"
	"slices"
	"sync"
	"time"

	"pier/internal/timing"
)

var (
	// ErrFlood means that a request was dropped from a full queue, because its caller had the most requests waiting.
	ErrFlood = errors.New("too many requests from this client are waiting")
	// ErrBusy means that a request timed out while it was waiting for a permit.
	ErrBusy = errors.New("the node is busy with other requests")
)

// QueueWait is the usual value of Pool.Wait: how long a request may wait for its turn, or for memory.
const QueueWait = 30 * time.Second

// HalfOfCores returns half of the usable CPU cores, but at least 1. Use it to size a pool for CPU-bound work.
func HalfOfCores() int {
	// GOMAXPROCS may have been set higher than the number of cores.
	cores := min(runtime.GOMAXPROCS(0), runtime.NumCPU())
	return max(1, cores/2)
}

// Holder is the request, connection or upload that holds a permit. A Pool uses this interface to evict idle holders
// when other requests need their units.
type Holder interface {
	// Idle returns how long the holder has been waiting for its client, or for something else that may take minutes. The
	// result is negative while the holder is working or waiting only briefly, and Ended if it no longer needs its permit.
	Idle(now time.Time) time.Duration
	// End tells the holder that it has been evicted and must stop soon. It is called with the pool locked, so it must
	// neither block nor use the pool.
	End()
}

// Ended is the value that Holder.Idle returns once the holder has finished. Such a holder is always evicted first.
const Ended time.Duration = math.MaxInt64

// Pool is a weighted semaphore that shares Size units of a resource fairly among named callers. A request that doesn't
// fit has to wait, and the caller that would hold the fewest units is served first.
//
// To make space for a waiting request, the pool evicts permit holders (see Holder) that have been idle for at least
// Patience. Among the callers with such holders, it picks the one that holds the most units, and evicts that caller's
// longest-idle holder.
//
// Set the exported fields before the first use. A Pool is safe for concurrent use.
type Pool struct {
	Size     int64         // how many units all callers together may hold
	Share    int64         // how many units one caller may hold; 0 means half of Size
	Patience time.Duration // how long a holder may be idle before it can be evicted
	Queue    int           // how many requests may wait
	Wait     time.Duration // how long a request may wait

	mu        sync.Mutex
	used      int64 // the units of all granted permits
	callers   map[string]*caller
	permits   []*Permit // the granted permits, in no particular order
	waiting   []*Permit // the permits that have been requested but not granted yet, oldest first
	lastGrant time.Time
	ended     int64 // how many holders have been evicted
	refused   int64 // how many requests have failed with ErrFlood or ErrBusy
}

// Usage is a snapshot of a Pool's statistics, for metrics.
type Usage struct {
	Size    int64 // the pool's capacity, in units
	Used    int64 // how many units are held now
	Waiting int64 // how many requests are waiting now
	Ended   int64 // how many holders have been evicted so far
	Refused int64 // how many requests have failed with ErrFlood or ErrBusy so far
}

// Usage returns the pool's current statistics.
func (p *Pool) Usage() Usage {
	p.mu.Lock()
	defer p.mu.Unlock()

	return Usage{
		Size:    p.Size,
		Used:    p.used,
		Waiting: int64(len(p.waiting)),
		Ended:   p.ended,
		Refused: p.refused,
	}
}

// caller is the pool's record of one client. It exists only while that client holds or waits for permits.
type caller struct {
	name    string
	held    int64 // how many units the caller holds
	permits int   // how many permits the caller holds
	waiting int   // how many of the caller's requests are waiting
	served  int   // how many of the caller's requests have been granted
}

// Permit represents units that were acquired from a Pool. A nil *Permit is valid, and holds nothing.
type Permit struct {
	pool     *Pool
	caller   *caller
	holder   Holder
	units    int64
	granted  time.Time
	index    int        // the position in pool.permits, or -1 while the permit isn't held
	decision chan error // tells a waiting Acquire that the permit was granted (nil) or refused
}

// Acquire takes n units for the named caller, waiting for them if necessary. The caller must release the permit. If n
// is more than a caller's share, it is reduced to that share. If holder is nil, the permit is never evicted.
//
// Acquire returns ErrFlood if the request was dropped from a full queue, ErrBusy if it has waited for p.Wait, or
// ctx.Err() if ctx is done first.
func (p *Pool) Acquire(ctx context.Context, name string, n int64, holder Holder) (*Permit, error) {
	defer timing.Track(ctx, timing.Queue)()

	p.mu.Lock()
	permit := &Permit{
		pool:   p,
		caller: p.callerNamed(name),
		holder: holder,
		units:  min(n, p.share()),
		index:  -1,
	}

	if len(p.waiting) == 0 && p.fits(permit) {
		p.grant(permit)
		p.mu.Unlock()
		return permit, nil
	}

	permit.decision = make(chan error, 1)
	permit.caller.waiting++
	p.waiting = append(p.waiting, permit)
	p.serve()
	p.trimQueue(p.Queue)
	p.mu.Unlock()

	if err := p.await(ctx, permit); err != nil {
		return nil, err
	}
	return permit, nil
}

// callerNamed returns the record of a caller, and creates it if necessary. p.mu must be held.
func (p *Pool) callerNamed(name string) *caller {
	if c := p.callers[name]; c != nil {
		return c
	}

	if p.callers == nil {
		p.callers = make(map[string]*caller)
	}

	c := &caller{name: name}
	p.callers[name] = c
	return c
}

// await blocks until a queued permit is granted or refused, the wait times out, or ctx is canceled.
func (p *Pool) await(ctx context.Context, permit *Permit) error {
	timeout := time.NewTimer(p.Wait)
	defer timeout.Stop()

	pollInterval := max(cmp.Or(p.Patience, p.Wait)/5, 10*time.Millisecond)
	poll := time.NewTicker(pollInterval)
	defer poll.Stop()

	for {
		select {
		case err := <-permit.decision:
			return err
		case <-ctx.Done():
			return p.giveUp(permit, ctx.Err())
		case <-timeout.C:
			return p.giveUp(permit, ErrBusy)
		case <-poll.C:
			// By now, a holder may have been idle for long enough to be evicted. The oldest waiting request checks this on
			// behalf of the whole queue.
			p.mu.Lock()
			if len(p.waiting) > 0 && p.waiting[0] == permit {
				p.serve()
			}
			p.mu.Unlock()
		}
	}
}

// giveUp withdraws a permit from the queue and returns err. If the pool has just granted or refused the permit, giveUp
// returns that decision instead.
func (p *Pool) giveUp(permit *Permit, err error) error {
	p.mu.Lock()
	defer p.mu.Unlock()

	if !slices.Contains(p.waiting, permit) {
		return <-permit.decision
	}

	p.decide(permit, err)
	return err
}

// before reports whether p should be granted before other. The caller that would hold fewer units goes first, and a tie
// goes to the caller that has been served less often.
func (p *Permit) before(other *Permit) bool {
	wouldHold := p.caller.held + p.units
	otherWouldHold := other.caller.held + other.units
	if wouldHold != otherWouldHold {
		return wouldHold < otherWouldHold
	}

	return p.caller.served < other.caller.served
}

// Release returns the permit's units to the pool. It does nothing if the permit is nil, already released or evicted.
func (p *Permit) Release() { p.Shrink(0) }

// A caller rests for restFactor times as long as it has worked. maxRest keeps an outage from being followed by a long
// rest.
const (
	restFactor = 3
	maxRest    = 3 * time.Second
)

// ReleaseAndRest returns the permit's units to the pool, but keeps counting them against the caller's share for three
// times as long as they were held, up to three seconds. However costly its requests are, the caller therefore uses its
// share for about a quarter of the time. It does nothing after Release. Use it only for a permit without a Holder.
func (p *Permit) ReleaseAndRest() {
	if p == nil {
		return
	}

	// On a fake clock, a timer without a delay can crash the race detector (Go 1.26.8, runtime.timer.modify).
	rest := min(restFactor*time.Since(p.granted), maxRest)
	if rest == 0 {
		p.Release()
		return
	}

	pool := p.pool
	pool.mu.Lock()
	defer pool.mu.Unlock()

	if p.index < 0 {
		return
	}

	p.caller.held += p.units
	p.caller.permits++
	pool.free(p)
	pool.serve()

	time.AfterFunc(rest, func() {
		pool.mu.Lock()
		defer pool.mu.Unlock()

		p.caller.held -= p.units
		p.caller.permits--
		pool.forget(p.caller)
		pool.serve()
	})
}

// Shrink reduces the permit to n units, and returns the rest to the pool. It never enlarges the permit. Shrink(0) is
// the same as Release.
func (p *Permit) Shrink(n int64) {
	if p == nil {
		return
	}

	p.pool.mu.Lock()
	defer p.pool.mu.Unlock()

	released := p.index < 0
	smallEnough := n > 0 && n >= p.units
	if released || smallEnough {
		return
	}

	if n == 0 {
		p.pool.free(p)
	} else {
		surplus := p.units - n
		p.pool.used -= surplus
		p.caller.held -= surplus
		p.units = n
	}

	p.pool.serve()
}

// share returns how many units one caller may hold.
func (p *Pool) share() int64 { return cmp.Or(p.Share, (p.Size+1)/2) }

// fits reports whether a permit can be granted without exceeding the pool's size or its caller's share.
func (p *Pool) fits(permit *Permit) bool {
	return p.used+permit.units <= p.Size && permit.caller.held+permit.units <= p.share()
}

// serve grants waiting permits in order of priority, and evicts idle holders if that is necessary. It stops when the
// next permit doesn't fit and no holder can be evicted. p.mu must be held.
func (p *Pool) serve() {
	for len(p.waiting) > 0 {
		next := p.waiting[0]
		for _, permit := range p.waiting {
			if permit.before(next) {
				next = permit
			}
		}

		if p.fits(next) {
			p.grant(next)
			p.decide(next, nil)
			continue
		}

		victim := p.chooseVictim(next)
		if victim == nil {
			return
		}

		victim.holder.End()
		p.ended++
		p.free(victim)
	}
}

// chooseVictim returns the permit to evict in favor of next, or nil if no holder has been idle for long enough. It
// prefers a holder that has finished, then the caller with the most units, and then the holder that has been idle the
// longest.
func (p *Pool) chooseVictim(next *Permit) *Permit {
	now := time.Now()

	// If the waiting caller has reached its own share, evicting other callers wouldn't help it.
	sameCallerOnly := next.caller.held+next.units > p.share()

	var victim *Permit
	var victimIdle time.Duration
	for _, permit := range p.permits {
		wouldHelp := !sameCallerOnly || permit.caller == next.caller
		if permit.holder == nil || !wouldHelp {
			continue
		}

		idle := permit.holder.Idle(now)
		if idle == Ended {
			return permit
		}
		if idle < p.Patience {
			continue
		}

		isBetterVictim := victim == nil ||
			permit.caller.held > victim.caller.held ||
			(permit.caller.held == victim.caller.held && idle > victimIdle)
		if isBetterVictim {
			victim = permit
			victimIdle = idle
		}
	}

	return victim
}

// Shed drops one request from a queue that has stopped moving; that request's Acquire returns ErrFlood. Shed acts only
// if the queue is longer than keep, and the time since the last permit was granted is at least stuck.
func (p *Pool) Shed(keep int, stuck time.Duration) {
	p.mu.Lock()
	defer p.mu.Unlock()

	if time.Since(p.lastGrant) >= stuck {
		p.trimQueue(keep)
	}
}

// trimQueue refuses one request if more than keep are waiting. It picks the newest request of the caller that has the
// most requests in the queue. p.mu must be held.
func (p *Pool) trimQueue(keep int) {
	if len(p.waiting) <= keep {
		return
	}

	dropped := p.waiting[0]
	for _, permit := range p.waiting {
		if permit.caller.waiting >= dropped.caller.waiting {
			dropped = permit
		}
	}

	p.decide(dropped, ErrFlood)
}

// decide removes a permit from the queue, and wakes up its Acquire call with err, which is nil if the permit was
// granted.
func (p *Pool) decide(permit *Permit, err error) {
	i := slices.Index(p.waiting, permit)
	p.waiting = slices.Delete(p.waiting, i, i+1)
	permit.caller.waiting--

	if errors.Is(err, ErrFlood) || errors.Is(err, ErrBusy) {
		p.refused++
	}

	p.forget(permit.caller)
	permit.decision <- err
}

// grant charges a permit's units to the pool and to its caller.
func (p *Pool) grant(permit *Permit) {
	p.lastGrant = time.Now()
	p.used += permit.units
	permit.granted = p.lastGrant

	permit.caller.held += permit.units
	permit.caller.permits++
	permit.caller.served++

	permit.index = len(p.permits)
	p.permits = append(p.permits, permit)
}

// free takes back the units of a granted permit.
func (p *Pool) free(permit *Permit) {
	p.used -= permit.units
	permit.caller.held -= permit.units
	permit.caller.permits--

	// Remove the permit from the list in constant time, by moving the last permit into its position.
	lastIndex := len(p.permits) - 1
	last := p.permits[lastIndex]
	last.index = permit.index
	p.permits[last.index] = last
	p.permits[lastIndex] = nil
	p.permits = p.permits[:lastIndex]
	permit.index = -1

	p.forget(permit.caller)
}

// forget deletes a caller's record if the caller neither holds nor waits for any permit.
func (p *Pool) forget(c *caller) {
	if c.permits == 0 && c.waiting == 0 {
		delete(p.callers, c.name)
	}
}

// Conn is the Holder for a connection that hasn't sent a request yet. Such a connection counts as idle from the start.
type Conn struct {
	net.Conn
	since time.Time
}

// NewConn returns a Holder for c, whose idle time starts now.
func NewConn(c net.Conn) Conn { return Conn{Conn: c, since: time.Now()} }

// Idle implements Holder. It returns the time that has passed since NewConn.
func (c Conn) Idle(now time.Time) time.Duration { return now.Sub(c.since) }

// End implements Holder by closing the connection.
func (c Conn) End() { _ = c.Close() }

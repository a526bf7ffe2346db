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
)

var (
	// ErrFlood refuses a caller that has more requests waiting than any other while the queue is full.
	ErrFlood = errors.New("too many requests of this client are waiting")
	// ErrBusy says that nothing became free in time.
	ErrBusy = errors.New("the node is busy with other requests")
)

// QueueWait is how long a request waits in a pool until it is served or gets memory.
const QueueWait = 30 * time.Second

// HalfOfCores is the size of a pool for work that keeps a core busy. GOMAXPROCS may be above the number of cores.
func HalfOfCores() int { return max(1, min(runtime.GOMAXPROCS(0), runtime.NumCPU())/2) }

// Holder is what holds a part of a pool: a request, a connection, an upload. A nil Holder is never ended.
type Holder interface {
	// Idle returns how long the holder has been waiting for its client, or for something else that may take minutes. It
	// is negative while the holder works or waits only briefly, and Ended once it no longer needs its part.
	Idle(now time.Time) time.Duration
	// End makes the holder stop soon. It is called with the pool locked, so it must neither block nor use the pool.
	End()
}

// Ended is what Idle returns for a holder that has finished.
const Ended time.Duration = math.MaxInt64

// Pool shares Size units of a resource among callers. A request that doesn't fit waits, and the caller that holds least
// is served first. One rule makes room for it: of the holders that have been idle for Patience, the pool ends the
// idlest one of the caller that holds most. A Pool is safe for concurrent use.
type Pool struct {
	Size     int64
	Share    int64         // how many units one caller may hold; 0 means half of Size
	Patience time.Duration // how long a holder may be idle before it can be ended
	Queue    int           // how many requests may wait
	Wait     time.Duration // how long a request may wait

	mu        sync.Mutex
	used      int64
	callers   map[string]*caller
	permits   []*Permit
	waiting   []*Permit // the oldest first
	lastGrant time.Time // when the last lease was granted
	ended     int64
	refused   int64
}

// Usage describes a Pool, for metrics.
type Usage struct {
	Size, Used, Waiting int64
	// Ended counts the holders that made room for others. Refused counts the requests that got ErrFlood or ErrBusy.
	Ended, Refused int64
}

// Usage returns the current figures.
func (p *Pool) Usage() Usage {
	p.mu.Lock()
	defer p.mu.Unlock()
	return Usage{Size: p.Size, Used: p.used, Waiting: int64(len(p.waiting)), Ended: p.ended, Refused: p.refused}
}

// caller is a user of the pool that holds units or waits for some.
type caller struct {
	name    string
	held    int64
	permits int // number of its leases
	waiting int
	served  int // how many requests were granted
}

// Permit is the part of a pool that a holder has. A nil Lease is valid and holds nothing.
type Permit struct {
	pool     *Pool
	caller   *caller
	holder   Holder
	units    int64
	index    int        // index in pool.leases, or -1
	decision chan error // gets the decision on a lease that waits
}

// Acquire takes n units for a caller and waits for them if necessary. If n is more than one caller may hold, the lease
// has as much as a caller may hold. The error is ErrFlood, ErrBusy or that of ctx.
func (p *Pool) Acquire(ctx context.Context, name string, n int64, h Holder) (*Permit, error) {
	p.mu.Lock()
	c := p.callers[name]
	if c == nil {
		if p.callers == nil {
			p.callers = make(map[string]*caller)
		}
		c = &caller{name: name}
		p.callers[name] = c
	}
	l := &Permit{pool: p, caller: c, holder: h, units: min(n, p.share()), index: -1}
	if len(p.waiting) == 0 && p.fits(l) {
		p.grant(l)
		p.mu.Unlock()
		return l, nil
	}
	l.decision = make(chan error, 1)
	c.waiting++
	p.waiting = append(p.waiting, l)
	p.serve()
	p.trimQueue(p.Queue)
	p.mu.Unlock()
	if err := l.await(ctx); err != nil {
		return nil, err
	}
	return l, nil
}

func (l *Permit) await(ctx context.Context) error {
	every := cmp.Or(l.pool.Patience, l.pool.Wait) / 5
	timeout, look := time.NewTimer(l.pool.Wait), time.NewTicker(max(every, 10*time.Millisecond))
	defer timeout.Stop()
	defer look.Stop()
	for {
		select {
		case err := <-l.decision:
			return err
		case <-ctx.Done():
			return l.giveUp(ctx.Err())
		case <-timeout.C:
			return l.giveUp(ErrBusy)
		case <-look.C: // meanwhile a holder may have been idle for long enough
			l.pool.mu.Lock()
			if len(l.pool.waiting) > 0 && l.pool.waiting[0] == l { // only the oldest waiting request does this, for all
				l.pool.serve()
			}
			l.pool.mu.Unlock()
		}
	}
}

// giveUp returns err, or the pool's decision if it was made at the same moment.
func (l *Permit) giveUp(err error) error {
	l.pool.mu.Lock()
	defer l.pool.mu.Unlock()
	if !slices.Contains(l.pool.waiting, l) {
		return <-l.decision
	}
	l.pool.decide(l, err)
	return err
}

// before reports whether l is served before other: the caller that would hold least has priority.
func (l *Permit) before(other *Permit) bool {
	a, b := l.caller, other.caller
	return cmp.Or(cmp.Compare(a.held+l.units, b.held+other.units), cmp.Compare(a.served, b.served)) < 0
}

// Release gives the units back.
func (l *Permit) Release() { l.Shrink(0) }

// Shrink gives back all but n units.
func (l *Permit) Shrink(n int64) {
	if l == nil {
		return
	}
	l.pool.mu.Lock()
	defer l.pool.mu.Unlock()
	if l.index < 0 || n > 0 && n >= l.units {
		return
	}
	if n == 0 {
		l.pool.free(l)
	} else {
		l.pool.used -= l.units - n
		l.caller.held -= l.units - n
		l.units = n
	}
	l.pool.serve()
}

func (p *Pool) share() int64 { return cmp.Or(p.Share, (p.Size+1)/2) }

func (p *Pool) fits(l *Permit) bool {
	return p.used+l.units <= p.Size && l.caller.held+l.units <= p.share()
}

// serve grants the waiting leases that fit, and ends idle holders to make room for the others.
func (p *Pool) serve() {
	for len(p.waiting) > 0 {
		next := p.waiting[0]
		for _, l := range p.waiting {
			if l.before(next) {
				next = l
			}
		}
		if p.fits(next) {
			p.grant(next)
			p.decide(next, nil)
			continue
		}
		idle := p.idlest(next)
		if idle == nil {
			return
		}
		idle.holder.End()
		p.ended++
		p.free(idle)
	}
}

// idlest returns the lease to end so that next fits, or nil. A lease that its holder no longer needs comes first.
func (p *Pool) idlest(next *Permit) (found *Permit) {
	now, longest := time.Now(), time.Duration(0)
	ownOnly := next.caller.held+next.units > p.share() // the units of other callers wouldn't help
	for _, l := range p.permits {
		if l.holder == nil || ownOnly && l.caller != next.caller {
			continue
		}
		switch idle := l.holder.Idle(now); {
		case idle == Ended:
			return l
		case idle < p.Patience:
		case found == nil || cmp.Or(cmp.Compare(l.caller.held, found.caller.held), cmp.Compare(idle, longest)) > 0:
			found, longest = l, idle
		}
	}
	return found
}

// Shed refuses one request with ErrFlood if more than keep are waiting, and none has been served for the given time.
func (p *Pool) Shed(keep int, stuck time.Duration) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if time.Since(p.lastGrant) >= stuck {
		p.trimQueue(keep)
	}
}

// trimQueue refuses one request if more than keep are waiting: the newest of the caller with the most waiting requests.
func (p *Pool) trimQueue(keep int) {
	if len(p.waiting) <= keep {
		return
	}
	last := p.waiting[0]
	for _, l := range p.waiting {
		if l.caller.waiting >= last.caller.waiting {
			last = l
		}
	}
	p.decide(last, ErrFlood)
}

// decide ends the waiting of a lease. err is nil if the lease was granted.
func (p *Pool) decide(l *Permit, err error) {
	i := slices.Index(p.waiting, l)
	p.waiting = slices.Delete(p.waiting, i, i+1)
	l.caller.waiting--
	if errors.Is(err, ErrFlood) || errors.Is(err, ErrBusy) {
		p.refused++
	}
	p.forget(l.caller)
	l.decision <- err
}

func (p *Pool) grant(l *Permit) {
	p.lastGrant = time.Now()
	p.used += l.units
	l.caller.held += l.units
	l.caller.permits++
	l.caller.served++
	l.index = len(p.permits)
	p.permits = append(p.permits, l)
}

func (p *Pool) free(l *Permit) {
	p.used -= l.units
	l.caller.held -= l.units
	l.caller.permits--
	last := p.permits[len(p.permits)-1]
	p.permits[l.index], last.index = last, l.index
	p.permits[len(p.permits)-1] = nil
	p.permits, l.index = p.permits[:len(p.permits)-1], -1
	p.forget(l.caller)
}

func (p *Pool) forget(c *caller) {
	if c.permits == 0 && c.waiting == 0 {
		delete(p.callers, c.name)
	}
}

// Conn is the Holder for a connection that has sent no request yet. It counts as idle from the beginning.
type Conn struct {
	net.Conn
	since time.Time
}

// NewConn makes the Holder for c.
func NewConn(c net.Conn) Conn { return Conn{Conn: c, since: time.Now()} }

// Idle returns the connection's age.
func (c Conn) Idle(now time.Time) time.Duration { return now.Sub(c.since) }

// End closes the connection.
func (c Conn) End() { _ = c.Close() }

// Lease is the former name of Permit.
type Lease = Permit

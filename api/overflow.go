package api

import (
	"context"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"pier/internal/limits"
	"pier/internal/wait"
)

// This file keeps the health probes working while clients hold all connections. A probe can't be recognized until its
// request has been read, so a listener must never stop accepting connections. Those beyond the limit enter the overflow
// pool, where probes are answered at once and costly requests wait for a regular permit. A full overflow pool closes
// connections by their age, so nothing that a client sends or withholds lets it keep the pool.
//
// A fleet that pulls at once is different: each of its machines has only a few connections, and all pulls succeed if
// they can wait. On the ports for pulls, such connections keep their slots, and further clients wait in the kernel.

const (
	// acceptQueue is the length of the kernel's accept queue: the default of net.core.somaxconn since Linux 5.4.
	acceptQueue = 4096
	// drainTime is how long a listener should take to get through a full accept queue.
	drainTime = 2 * time.Second
	// minOverflowGrace is enough for a TLS handshake and a probe in a local network.
	minOverflowGrace = 50 * time.Millisecond
	// machineConnections is how many connections one machine opens for a pull, at most.
	machineConnections = 8
)

// slotCounts counts the overflow slots of each address. It is safe for concurrent use.
type slotCounts struct {
	mu       sync.Mutex
	bySource map[string]int64
}

func (s *slotCounts) add(source string, n int64) {
	s.mu.Lock()
	defer s.mu.Unlock()

	s.bySource[source] += n
	if s.bySource[source] == 0 {
		delete(s.bySource, source)
	}
}

func (s *slotCounts) of(source string) int64 {
	s.mu.Lock()
	defer s.mu.Unlock()

	return s.bySource[source]
}

// overflowGrace returns how long a connection is safe in an overflow pool of the given size. A small pool has to turn
// over faster to get through the accept queue in time.
func overflowGrace(size int64) time.Duration {
	return max(drainTime*time.Duration(size)/acceptQueue, minOverflowGrace)
}

// overflowSlot is a connection's entry in the overflow pool. It implements limits.Holder.
type overflowSlot struct {
	conn   *connection
	permit *limits.Permit
	since  atomic.Pointer[time.Time] // is nil until the connection is handed to the HTTP server
	queued atomic.Bool               // is set while a request waits for a regular permit

	ctx    context.Context // is canceled when the slot is lost, or the listener is closed
	cancel context.CancelFunc
}

// Idle returns the age of the slot, whether or not its connection is busy. Only a fleet's connections don't age.
func (s *overflowSlot) Idle(now time.Time) time.Duration {
	since := s.since.Load()
	if since == nil {
		return -1
	}

	age := now.Sub(*since)
	conns := s.conn.listener.limits
	awaitsItsTurn := s.queued.Load() || age < incompleteGrace
	if awaitsItsTurn && conns.slots.of(s.conn.source) <= conns.fleetSlots {
		return -1
	}
	return age
}

// End closes the connection, and interrupts its wait for a regular permit.
func (s *overflowSlot) End() {
	s.conn.End()
	s.cancel()
}

// enterOverflow waits for an overflow slot, which takes about one grace period unless a fleet has filled the pool. It
// fails only if the listener is closed.
func (c *connection) enterOverflow() error {
	ctx, cancel := context.WithCancel(c.listener.ctx)
	slot := &overflowSlot{conn: c, ctx: ctx, cancel: cancel}

	permit, err := c.listener.limits.overflow.Acquire(ctx, c.source, 1, slot)
	if err != nil {
		cancel()
		return err
	}

	c.listener.limits.slots.add(c.source, 1)
	slot.permit = permit
	slot.since.Store(new(time.Now()))
	c.overflow = slot
	return nil
}

// leaveOverflow releases the connection's overflow slot, if it has one.
func (c *connection) leaveOverflow() {
	if c.overflow == nil {
		return
	}

	c.listener.limits.slots.add(c.source, -1)
	c.overflow.permit.Release()
	c.overflow.cancel()
	c.overflow = nil
}

// awaitAdmission waits until the connection of r has a regular permit. Every handler that may be slow or costly must
// call it first. It returns limits.ErrBusy if the connection or its listener is closed in the meantime.
func awaitAdmission(r *http.Request) error {
	conn, ok := r.Context().Value(connectionKey{}).(*connection)
	if !ok || conn.overflow == nil {
		return nil
	}

	if !conn.tryPermit() {
		// The flag outlasts a successful wait, or a new client could take the old slot and close this connection.
		conn.overflow.queued.Store(true)
		if err := conn.awaitPermit(r.Context()); err != nil {
			conn.overflow.queued.Store(false)
			return limits.ErrBusy
		}
	}

	conn.leaveOverflow()
	return nil
}

// awaitPermit waits for a regular permit until ctx ends or the overflow slot is lost. It tries to shed load right away,
// and then once per second.
func (c *connection) awaitPermit(ctx context.Context) (err error) {
	var shedding sync.WaitGroup
	defer shedding.Wait()

	ctx, cancel := context.WithCancel(ctx)
	defer cancel()

	stop := context.AfterFunc(c.overflow.ctx, cancel)
	defer stop()

	shedding.Go(func() {
		for ctx.Err() == nil {
			c.listener.limits.shed()
			_ = wait.Sleep(ctx, time.Second)
		}
	})

	c.permit, err = c.listener.limits.open.Acquire(ctx, c.source, 1, c)
	return err
}

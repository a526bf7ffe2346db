package cluster

import (
	"context"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"pier/cluster/raftnet"
)

const (
	// maxRounds bounds the rounds of reads in flight.
	maxRounds = 32
	// Overlapping rounds begin a sixteenth of a round's duration apart, so a caller waits that long at most, and half of
	// maxRounds are in flight. They begin at least minRoundGap apart: on a fast network, batching saves more time.
	roundGaps   = maxRounds / 2
	minRoundGap = 2 * time.Millisecond
)

// roundBatcher answers many callers with one call of run, called a round. A caller waits for a round that begins after
// its own call: the result of an earlier round may be too old. Slow rounds overlap, so that a caller needn't wait for
// the end of one before its own begins.
type roundBatcher struct {
	tasks *raftnet.Tasks
	run   func() (uint64, error) // bounded in time
	limit int                    // of rounds in flight

	mu      sync.Mutex
	next    *round // it has callers, and hasn't begun
	running int    // goroutines in runAll
	began   time.Time
	took    time.Duration // by the last round that succeeded
	timer   *time.Timer   // calls schedule
}

type round struct {
	done      chan struct{}
	scheduled bool // a goroutine is about to run it
	index     uint64
	err       error
}

func (b *roundBatcher) wait(ctx context.Context) (uint64, error) {
	b.mu.Lock()
	mine := b.next
	if mine == nil {
		mine = &round{done: make(chan struct{})}
		b.next = mine
		b.schedule()
	}
	b.mu.Unlock()
	select {
	case <-ctx.Done():
		return 0, ctx.Err()
	case <-mine.done:
		return mine.index, mine.err
	}
}

// schedule starts a goroutine for the next round if that is due. The caller holds mu.
func (b *roundBatcher) schedule() {
	if !b.claim() {
		return
	}
	if !b.tasks.Go(b.runAll) {
		b.next.err = raft.ErrRaftShutdown
		close(b.next.done)
		b.next = nil
		b.running--
	}
}

// claim reports whether the caller must run the next round now. If the round is due later, claim sets the timer. The
// caller holds mu.
func (b *roundBatcher) claim() bool {
	if b.next == nil || b.next.scheduled || b.running >= b.limit {
		return false
	}
	if b.timer != nil {
		b.timer.Stop()
	}
	if pause := max(minRoundGap, b.took/roundGaps) - time.Since(b.began); b.running > 0 && pause > 0 {
		b.timer = time.AfterFunc(pause, func() {
			b.mu.Lock()
			defer b.mu.Unlock()
			b.schedule()
		})
		return false
	}
	b.next.scheduled = true
	b.running++
	return true
}

// runAll runs the round that was claimed, and then each round that is due when the one before it ends.
func (b *roundBatcher) runAll() {
	b.mu.Lock()
	defer b.mu.Unlock()
	for claimed := true; claimed; claimed = b.claim() {
		now, began := b.next, time.Now()
		b.next, b.began = nil, began
		b.mu.Unlock()
		now.index, now.err = b.run()
		close(now.done)
		b.mu.Lock()
		if b.running--; now.err == nil {
			b.took = time.Since(began)
		}
	}
}

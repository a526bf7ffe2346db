package cluster

import (
	"context"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"pier/cluster/raftnet"
)

const (
	// maxRounds limits how many rounds of reads can be in flight at the same time.
	maxRounds = 32
	// roundGaps is the number of overlapping rounds that start within the duration of one round. A caller thus waits for
	// at most a sixteenth of that duration before its own round starts, and about half of maxRounds are in flight.
	roundGaps = maxRounds / 2
	// minRoundGap is the minimum time between the starts of overlapping rounds. On a fast network, larger batches save
	// more time than overlapping does.
	minRoundGap = 2 * time.Millisecond
)

// roundBatcher lets many concurrent callers share one call of run, which is called a round.
//
// Unlike with singleflight, a caller never joins a round that has already started, because that round's result might be
// stale. Slow rounds overlap, so that a caller doesn't have to wait for the previous round to finish before its own
// starts.
type roundBatcher struct {
	tasks *raftnet.Tasks
	run   func() (uint64, error) // performs one round, and must enforce its own timeout
	limit int                    // maximum number of rounds in flight

	mu      sync.Mutex
	next    *round        // the round that is collecting callers and hasn't started yet, or nil
	running int           // number of goroutines in runAll
	began   time.Time     // when the most recent round started
	took    time.Duration // duration of the last successful round
	timer   *time.Timer   // calls schedule when the next round is due
}

// round is one call of roundBatcher.run. Its results, index and err, are valid once done is closed.
type round struct {
	done      chan struct{}
	scheduled bool // whether a goroutine has claimed the round
	index     uint64
	err       error
}

// wait joins the next round and returns its result, or the context's error if ctx is canceled first.
func (b *roundBatcher) wait(ctx context.Context) (uint64, error) {
	b.mu.Lock()
	joined := b.next
	if joined == nil {
		joined = &round{done: make(chan struct{})}
		b.next = joined
		b.schedule()
	}
	b.mu.Unlock()

	select {
	case <-ctx.Done():
		return 0, ctx.Err()
	case <-joined.done:
		return joined.index, joined.err
	}
}

// schedule starts the next round in a new goroutine if the round is due. The caller must hold b.mu.
func (b *roundBatcher) schedule() {
	if !b.claim() {
		return
	}

	started := b.tasks.Go(b.runAll)
	if !started {
		b.next.err = raft.ErrRaftShutdown
		close(b.next.done)
		b.next = nil
		b.running--
	}
}

// claim reserves the next round and returns true if the caller must run it now. If the round isn't due yet, claim sets
// a timer for it instead. The caller must hold b.mu.
func (b *roundBatcher) claim() bool {
	if b.next == nil || b.next.scheduled || b.running >= b.limit {
		return false
	}

	if b.timer != nil {
		b.timer.Stop()
	}

	gap := max(minRoundGap, b.took/roundGaps)
	delay := gap - time.Since(b.began)
	if b.running > 0 && delay > 0 {
		b.timer = time.AfterFunc(delay, func() {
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

// runAll runs the round that was just claimed, and keeps going for as long as another round is due right away.
func (b *roundBatcher) runAll() {
	b.mu.Lock()
	defer b.mu.Unlock()

	for {
		current := b.next
		began := time.Now()
		b.next = nil
		b.began = began

		b.mu.Unlock()
		current.index, current.err = b.run()
		close(current.done)
		b.mu.Lock()

		b.running--
		if current.err == nil {
			b.took = time.Since(began)
		}

		if !b.claim() {
			return
		}
	}
}

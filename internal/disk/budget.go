package disk

import (
	"cmp"
	"container/list"
	"math/bits"
	"os"
	"sync"
	"time"

	"pier/internal/timing"
)

const (
	// A Budget's limit starts at firstBudget bytes, and adapts to the disk's speed between minBudget and maxBudget.
	minBudget   = 512 << 10
	firstBudget = 4 << 20
	maxBudget   = 64 << 20

	// queueTime is the target latency. The limit adapts so that the disk can drain its queue in this time.
	queueTime = 250 * time.Millisecond
	// smallWrite is the size, in bytes, up to which a write never has to wait for the budget.
	smallWrite = 64 << 10
	// maxPiece is the most bytes that a Writer accumulates before it flushes them to the disk.
	maxPiece = 8 << 20

	// A write is slow if it takes slowWrite or longer. After such a write, the disk counts as slow for the next slowFor.
	slowWrite = time.Second
	slowFor   = 10 * time.Second
)

// Budget limits how many bytes may be queued for a disk at once. A disk works through a single queue, so without a
// limit, an fsync of the Raft log could wait behind gigabytes of layers. The limit shrinks whenever a write is slow,
// and grows when the disk drains a full queue quickly.
//
// The zero value is ready to use. A Budget is safe for concurrent use.
type Budget struct {
	// Syncs counts the durations of the small writes, such as the fsyncs of the Raft log.
	Syncs timing.Histogram

	mu      sync.Mutex
	changed sync.Cond // wakes up the large writes that are waiting
	limit   int64     // the limit for queued; 0 means firstBudget
	queued  int64     // the total size of the running writes, in bytes

	// Large writes start in order of arrival. Each write takes a ticket number from next, and waits until serving
	// reaches that number.
	next, serving uint64

	running  list.List // the start times of the running writes, oldest first
	finished time.Time // when the last write ended
	slow     time.Time // when the last slow write ended
	small    timing.Window
}

// Do calls write and returns its error. write must block until the disk has written about n bytes. If n is more than 64
// KiB, Do first waits until the write fits into the budget. Writes that must never wait, such as those of the Raft log,
// pass 0 for n.
func (b *Budget) Do(n int64, write func() error) error {
	entry, queued := b.begin(n)
	defer b.end(entry, n, queued)

	return write()
}

// begin admits a write of n bytes. It returns the write's entry in b.running, and the bytes that are now queued.
func (b *Budget) begin(n int64) (entry *list.Element, queued int64) {
	b.mu.Lock()
	defer b.mu.Unlock()

	if n > smallWrite {
		b.awaitTurn(n)
	}

	b.queued += n
	return b.running.PushBack(time.Now()), b.queued
}

// awaitTurn blocks until all earlier large writes have started and n more bytes fit. The caller must hold b.mu.
func (b *Budget) awaitTurn(n int64) {
	if b.changed.L == nil {
		b.changed.L = &b.mu
	}

	ticket := b.next
	b.next++
	for ticket != b.serving || !b.fits(n) {
		b.changed.Wait()
	}

	b.serving++
	b.changed.Broadcast()
}

// fits reports whether a write of n bytes may start now. When the queue is nearly empty, a write of any size may start;
// otherwise a write that is larger than the limit would wait forever.
func (b *Budget) fits(n int64) bool {
	return b.queued <= smallWrite || b.queued+n <= b.currentLimit()
}

// end records that a write of n bytes has finished, and moves the limit toward the number of bytes that the disk can
// write in queueTime. A single write changes the limit by a factor of two at most.
func (b *Budget) end(entry *list.Element, n, queuedAtStart int64) {
	b.mu.Lock()
	defer b.mu.Unlock()

	b.queued -= n
	b.finished = time.Now()
	start := b.running.Remove(entry).(time.Time)
	elapsed := b.finished.Sub(start)

	limit := b.currentLimit()
	ideal := int64(float64(queuedAtStart) * float64(queueTime) / float64(max(elapsed, time.Millisecond)))
	switch {
	case elapsed > queueTime:
		b.limit = max(min(ideal, limit), limit/2, minBudget)
	case n > smallWrite:
		// Only large writes raise the limit. A small write may have been fast just because it overtook the disk's queue.
		b.limit = min(max(ideal, limit), 2*limit, maxBudget)
	}

	if n <= smallWrite {
		b.small.Add(elapsed)
		b.Syncs.Observe(elapsed)
	}
	if elapsed >= slowWrite {
		b.slow = b.finished
	}
	b.changed.Broadcast()
}

func (b *Budget) currentLimit() int64 { return cmp.Or(b.limit, firstBudget) }

// Load describes how busy a disk is.
type Load struct {
	Limit   int64         // the budget's current limit, in bytes
	Guessed bool          // Limit is still the default, because the disk's speed hasn't been measured yet
	Waiting time.Duration // the age of the oldest running write
	Stalled time.Duration // how long writes have been running without any of them finishing
	Latency time.Duration // the typical duration of the latest small writes, or the age of a slow running write
	Worst   time.Duration // the longest duration among those writes and the running ones
	Slow    bool          // a recent or running write has taken a second or more
}

// Load returns how busy the disk is at the moment.
func (b *Budget) Load() Load {
	b.mu.Lock()
	defer b.mu.Unlock()

	load := Load{Limit: b.currentLimit(), Guessed: b.limit == 0}
	if oldest := b.running.Front(); oldest != nil {
		load.Waiting = time.Since(oldest.Value.(time.Time))
		load.Stalled = min(load.Waiting, time.Since(b.finished))
	}
	_, load.Latency, load.Worst = b.small.Summary()
	load.Worst = max(load.Worst, load.Waiting)
	if load.Waiting >= slowWrite {
		load.Latency = max(load.Latency, load.Waiting)
	}
	load.Slow = load.Waiting >= slowWrite || time.Since(b.slow) < slowFor

	return load
}

// Piece returns how many bytes a Writer accumulates before it flushes them to the disk. That is half of the current
// limit, rounded down to a power of two, but at most 8 MiB.
func (b *Budget) Piece() int64 {
	b.mu.Lock()
	defer b.mu.Unlock()

	limitBits := bits.Len64(uint64(b.currentLimit()))
	return min(maxPiece, int64(1)<<(limitBits-2))
}

// Writer appends to a file without exceeding a Budget. It flushes one piece of the file in the background while the
// next piece accumulates in the page cache. A Writer isn't safe for concurrent use.
type Writer struct {
	// Urgent lets this file's flushes overtake other large writes. Set it if Raft is waiting for the file.
	Urgent bool

	budget  *Budget
	file    *os.File
	size    int64
	pending chan error // delivers the result of the background flush; nil if none was started
	err     error      // the result of the last completed flush
}

// Writer returns a Writer that appends to f, whose current length is size bytes. Call the Writer's Wait method before
// you sync or close the file.
func (b *Budget) Writer(f *os.File, size int64) *Writer {
	return &Writer{budget: b, file: f, size: size}
}

// Write appends p to the file, and starts a background flush whenever a piece is complete. Its error may come from an
// earlier flush; see Wait.
func (w *Writer) Write(p []byte) (int, error) {
	offset := w.size
	n, err := w.file.WriteAt(p, offset)
	w.size += int64(n)
	if err != nil {
		return n, err
	}

	pieceSize := w.budget.Piece()
	lastBoundary := w.size / pieceSize * pieceSize
	if lastBoundary <= offset {
		return n, nil
	}

	if err := w.Wait(); err != nil {
		return n, err
	}

	w.startFlush(lastBoundary, pieceSize)
	return n, nil
}

// startFlush flushes the file up to the offset end in the background, and charges cost bytes to the budget.
func (w *Writer) startFlush(end, cost int64) {
	if w.Urgent {
		cost = 0
	}

	result := make(chan error, 1)
	w.pending = result
	go func() {
		result <- w.budget.Do(cost, func() error { return writeOut(w.file, end) })
	}()
}

// Wait waits for the background flush, if there is one, and returns its error. Once a flush has failed, every call
// returns that error, and the file's contents must be treated as lost. Don't trust a later fsync: the kernel reports a
// writeback error only once.
func (w *Writer) Wait() error {
	if w.pending != nil {
		w.err = <-w.pending
		w.pending = nil
	}

	return w.err
}

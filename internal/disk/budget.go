package disk

import (
	"container/list"
	"math/bits"
	"os"
	"sync"
	"time"
)

const (
	minBudget   = 512 << 10
	firstBudget = 4 << 20
	maxBudget   = 64 << 20
	// queueTime is how long a write should wait for the disk at most.
	queueTime = 250 * time.Millisecond
	// smallWrite is the size of the largest write that never waits for the budget.
	smallWrite = 64 << 10
	// maxPiece is the most that a Writer collects before it hands the bytes to the disk.
	maxPiece = 8 << 20
	// A disk counts as slow for slowFor after a write has taken slowWrite.
	slowWrite = time.Second
	slowFor   = 10 * time.Second
)

// Budget limits the bytes that a disk has been given and hasn't written yet. A disk works through one queue, so without
// a limit a sync of the Raft log would wait behind gigabytes of layers. The limit shrinks when any write is slow, and
// grows when the disk has worked through a full queue quickly.
//
// The zero value is ready to use. It is safe for concurrent use.
type Budget struct {
	mu            sync.Mutex
	changed       sync.Cond
	limit         int64 // 0 means firstBudget
	queued        int64
	next, serving uint64    // tickets of the large writes, which begin in order
	running       list.List // when each running write began, the oldest first
	finished      time.Time // when the last write ended
	slow          time.Time // when the last slow write ended
}

// Do calls write, which must wait until the disk has written about n bytes, and returns its error. If n is large, Do
// first waits until the budget has room. Writes that must not wait, such as those of the Raft log, pass 0.
func (b *Budget) Do(n int64, write func() error) error {
	began, queued := b.begin(n)
	defer b.end(began, n, queued)
	return write()
}

func (b *Budget) begin(n int64) (began *list.Element, queued int64) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if n > smallWrite {
		if b.changed.L == nil {
			b.changed.L = &b.mu
		}
		ticket := b.next
		for b.next++; ticket != b.serving || b.queued > 0 && b.queued+n > max(b.currentLimit(), n+smallWrite); {
			b.changed.Wait()
		}
		b.serving++
		b.changed.Broadcast()
	}
	b.queued += n
	return b.running.PushBack(time.Now()), b.queued
}

// end sets the limit to what the disk writes within queueTime. One write changes it by a factor of two at most.
func (b *Budget) end(began *list.Element, n, queued int64) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.queued -= n
	b.finished = time.Now()
	took, limit := b.finished.Sub(b.running.Remove(began).(time.Time)), b.currentLimit()
	fits := int64(float64(queued) * float64(queueTime) / float64(max(took, time.Millisecond)))
	if took > queueTime {
		b.limit = max(min(fits, limit), limit/2, minBudget)
	} else if n > smallWrite { // a small write may have passed the queue
		b.limit = min(max(fits, limit), 2*limit, maxBudget)
	}
	if took >= slowWrite {
		b.slow = b.finished
	}
	b.changed.Broadcast()
}

func (b *Budget) currentLimit() int64 {
	if b.limit == 0 {
		return firstBudget
	}
	return b.limit
}

// Load describes how busy a disk is.
type Load struct {
	Limit   int64         // of the budget, in bytes
	Guessed bool          // no write has shown the disk's speed yet
	Waiting time.Duration // age of the oldest running write
	Stalled time.Duration // for how long writes have been running and none has ended
	Slow    bool          // a write has taken a second or more lately, or still does
}

// Load returns how busy the disk is now.
func (b *Budget) Load() Load {
	b.mu.Lock()
	defer b.mu.Unlock()
	l := Load{Limit: b.currentLimit(), Guessed: b.limit == 0}
	if oldest := b.running.Front(); oldest != nil {
		l.Waiting = time.Since(oldest.Value.(time.Time))
		l.Stalled = min(l.Waiting, time.Since(b.finished))
	}
	l.Slow = l.Waiting >= slowWrite || time.Since(b.slow) < slowFor
	return l
}

// Piece returns how many bytes a Writer collects before it hands them to the disk. It is a power of two.
func (b *Budget) Piece() int64 {
	b.mu.Lock()
	defer b.mu.Unlock()
	return min(maxPiece, int64(1)<<(bits.Len64(uint64(b.currentLimit()))-2))
}

// Writer appends to a file within a Budget. The disk writes one piece while the Writer collects the next. It isn't safe
// for concurrent use.
type Writer struct {
	// Urgent makes the pieces pass other large writes. Set it if Raft waits for the file.
	Urgent bool

	budget  *Budget
	file    *os.File
	size    int64
	pending chan error // the result of the piece that the disk is writing; nil if there is none
	err     error
}

// Writer returns a Writer that appends to a file of the given size. Call Wait before you sync or close the file.
func (b *Budget) Writer(f *os.File, size int64) *Writer {
	return &Writer{budget: b, file: f, size: size}
}

// Write appends p. It returns the errors of Wait too.
func (w *Writer) Write(p []byte) (int, error) {
	before := w.size
	n, err := w.file.WriteAt(p, before)
	w.size += int64(n)
	piece := w.budget.Piece()
	end := w.size / piece * piece
	if err != nil || end <= before {
		return n, err
	}
	if err := w.Wait(); err != nil {
		return n, err
	}
	pending := make(chan error, 1)
	w.pending = pending
	if w.Urgent {
		piece = 0
	}
	go func() { pending <- w.budget.Do(piece, func() error { return writeOut(w.file, end) }) }()
	return n, nil
}

// Wait waits for the piece that the disk is writing. After an error the file's bytes count as lost: the kernel reports
// such an error only once, so a later fsync may succeed. All later calls return the same error.
func (w *Writer) Wait() error {
	if w.pending != nil {
		w.err, w.pending = <-w.pending, nil
	}
	return w.err
}

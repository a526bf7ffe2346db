package logqueue

import (
	"bytes"
	"context"
	"io"
	"sync"
	"sync/atomic"
	"time"

	"pier/internal/wait"
)

// maxBytes is the capacity of the queue, which is enough for about 10,000 lines. It doesn't include the batch that is
// currently being written.
const maxBytes = 2 << 20

// batchInterval is the pause after each write. Without it, a busy node would wake a thread and make a system call for
// every request. A line that follows a quiet period is still written at once.
const batchInterval = 10 * time.Millisecond

// Queue is an io.Writer that keeps log lines in memory until Run passes them on. It is safe for concurrent use.
type Queue struct {
	to   io.Writer
	wake chan struct{} // tells Run that there are new lines
	lost atomic.Int64

	mu      sync.Mutex
	waiting []byte
}

// New returns a Queue that forwards its lines to the given writer. Nothing is forwarded until Run is called.
func New(to io.Writer) *Queue {
	return &Queue{to: to, wake: make(chan struct{}, 1)}
}

// Write queues p, which must consist of whole lines. If the queue is full, Write drops the lines and counts them as
// lost. It never blocks, and always returns len(p) and a nil error.
func (q *Queue) Write(p []byte) (int, error) {
	q.mu.Lock()
	if len(q.waiting)+len(p) <= maxBytes {
		q.waiting = append(q.waiting, p...)
	} else {
		q.lose(p)
	}
	q.mu.Unlock()

	select {
	case q.wake <- struct{}{}:
	default:
	}

	return len(p), nil
}

// lose counts the lines in p as lost.
func (q *Queue) lose(p []byte) {
	lines := bytes.Count(p, []byte("\n"))
	q.lost.Add(int64(lines))
}

// Lost returns how many lines have been lost so far, because the queue was full or the underlying writer failed.
func (q *Queue) Lost() int64 { return q.lost.Load() }

// Run forwards lines until ctx is canceled and the queue is empty. It can't return while the underlying writer is
// blocked.
//
// When logging works again after lines were lost, Run calls resumed with the number of those lines. resumed may itself
// write to the queue.
func (q *Queue) Run(ctx context.Context, resumed func(lost int64)) {
	var batch []byte
	var reported int64

	for {
		// Check ctx before taking the batch, so that all lines from before the cancellation are still written.
		canceled := ctx.Err() != nil
		batch = q.takeWaiting(batch)

		if len(batch) == 0 {
			if canceled {
				return
			}

			select {
			case <-q.wake:
			case <-ctx.Done():
			}
			continue
		}

		n, err := q.to.Write(batch)
		if err != nil {
			written := min(max(n, 0), len(batch))
			q.lose(batch[written:])
			continue
		}

		lost := q.Lost()
		if lost > reported && q.hasRoom() {
			resumed(lost - reported)
			reported = lost
		}

		_ = wait.Sleep(ctx, batchInterval)
	}
}

// takeWaiting empties the queue and returns its lines. The queue reuses the memory of spare for the lines that follow.
func (q *Queue) takeWaiting(spare []byte) []byte {
	q.mu.Lock()
	defer q.mu.Unlock()

	lines := q.waiting
	q.waiting = spare[:0]
	return lines
}

// hasRoom reports whether the queue is less than half full, which shows that the log's consumer has caught up.
func (q *Queue) hasRoom() bool {
	q.mu.Lock()
	defer q.mu.Unlock()

	return len(q.waiting) < maxBytes/2
}

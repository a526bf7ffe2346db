package logqueue

import (
	"bytes"
	"context"
	"io"
	"sync"
	"sync/atomic"
)

// maxBytes is how much of the log may wait, in addition to the part that is being written: about 10,000 lines.
const maxBytes = 2 << 20

// Queue is a writer whose lines wait in memory until Run writes them. It is safe for concurrent use.
type Queue struct {
	to   io.Writer
	wake chan struct{}
	lost atomic.Int64

	mu      sync.Mutex
	waiting []byte
}

// New returns a queue for the writer.
func New(to io.Writer) *Queue { return &Queue{to: to, wake: make(chan struct{}, 1)} }

// Write queues whole lines, or drops them if the queue is full.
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

func (q *Queue) lose(p []byte) { q.lost.Add(int64(bytes.Count(p, []byte("\n")))) }

// Lost returns how many lines were dropped or couldn't be written.
func (q *Queue) Lost() int64 { return q.lost.Load() }

// Run writes lines until ctx has ended and the queue is empty. It doesn't return while a write hangs. When a write
// succeeds after a loss, Run calls resumed with the number of lines that were lost. resumed may write to the queue.
func (q *Queue) Run(ctx context.Context, resumed func(lost int64)) {
	var batch []byte
	var reported int64
	for {
		ended := ctx.Err() != nil
		q.mu.Lock()
		batch, q.waiting = q.waiting, batch[:0]
		q.mu.Unlock()
		switch {
		case len(batch) > 0:
			if n, err := q.to.Write(batch); err != nil {
				q.lose(batch[min(max(n, 0), len(batch)):])
			} else if lost := q.Lost(); lost > reported && q.hasRoom() {
				resumed(lost - reported)
				reported = lost
			}
		case ended:
			return
		default:
			select {
			case <-q.wake:
			case <-ctx.Done():
			}
		}
	}
}

// hasRoom reports whether the reader has caught up.
func (q *Queue) hasRoom() bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	return len(q.waiting) < maxBytes/2
}

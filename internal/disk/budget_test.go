package disk

import (
	"bytes"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"testing"
	"time"

	"pier/test/kit/bubble"
)

// queue simulates a disk that performs one write at a time, at a given speed.
type queue struct {
	speed int64 // bytes per second
	mu    sync.Mutex
	free  time.Time
}

func (q *queue) write(b *Budget, n int64) (took time.Duration) {
	began := time.Now()
	_ = b.Do(n, func() error {
		q.mu.Lock()
		if q.free.Before(time.Now()) {
			q.free = time.Now()
		}
		q.free = q.free.Add(time.Duration(n*int64(time.Second)/q.speed) + time.Millisecond)
		until := q.free
		q.mu.Unlock()
		time.Sleep(time.Until(until))
		return nil
	})
	return time.Since(began)
}

// One budget must adapt as a fast disk becomes slow, like a cloud disk that has spent its burst credits, and then
// becomes fast again.
func TestBudgetAdaptsToTheDiskSpeed(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		var b Budget
		for _, speed := range []int64{1000e6, 10e6, 2e6, 1000e6} {
			q, end := &queue{speed: speed}, time.Now().Add(time.Minute)
			var uploads sync.WaitGroup
			written := make([]int64, 40)
			for i := range written {
				uploads.Go(func() {
					for time.Now().Before(end) {
						n := b.Piece()
						q.write(&b, n)
						written[i] += n
					}
				})
			}

			time.Sleep(45 * time.Second)
			var slowest time.Duration
			for time.Now().Before(end) {
				slowest = max(slowest, q.write(&b, 0))
			}
			uploads.Wait()

			var sum int64
			for _, n := range written {
				sum += n
			}
			if slowest > 2*queueTime || sum < 45*speed {
				t.Errorf("at %d bytes/s, a log write waited %s and uploads wrote %d bytes, want at most %s and at least %d",
					speed, slowest, sum, 2*queueTime, 45*speed)
			}
		}
	})
}

func TestLoadReportsSlowWrites(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		var b Budget
		go func() { _ = b.Do(0, func() error { time.Sleep(20 * time.Second); return nil }) }()
		time.Sleep(5 * time.Second)
		_ = b.Do(0, func() error { return nil })
		time.Sleep(3 * time.Second)
		if l := b.Load(); l.Waiting != 8*time.Second || l.Stalled != 3*time.Second || !l.Slow {
			t.Errorf("the load during a slow write = %+v, want Slow, waiting for 8s and stalled for 3s", l)
		}
		time.Sleep(time.Minute)
		if l := b.Load(); l != (Load{Limit: firstBudget / 2}) {
			t.Errorf("the load a minute after a slow write = %+v, want an idle disk with half of the initial limit", l)
		}
	})
}

// A Writer blocks once two chunks of its data are waiting to be flushed to the disk.
func TestWriterWaitsForTheBudget(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		var b Budget
		f, err := Create(filepath.Join(t.TempDir(), "layer"))
		if err != nil {
			t.Fatal(err)
		}
		defer func() { _ = f.Close() }()

		go func() { _ = b.Do(firstBudget, func() error { time.Sleep(queueTime); return nil }) }()
		time.Sleep(time.Millisecond)

		content, done := bytes.Repeat([]byte("layer"), 3<<20), make(chan error)
		go func() {
			w := b.Writer(f, 0)
			for part := range slices.Chunk(content, 100_000) {
				_, _ = w.Write(part) // the content is compared below
			}
			done <- w.Wait()
		}()

		time.Sleep(time.Millisecond)
		if info, err := f.Stat(); err != nil || info.Size() > 2*b.Piece()+100_000 {
			t.Errorf("%d bytes were written while the disk was busy (error: %v), want at most about two pieces",
				info.Size(), err)
		}

		err = <-done
		if got, _ := os.ReadFile(f.Name()); err != nil || !bytes.Equal(got, content) {
			t.Errorf("the file differs from what was written, or writing failed (error: %v)", err)
		}
	})
}

package limits

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"pier/test/kit/bubble"
)

// holder is a Holder with a fixed idle time.
type holder struct {
	idle  time.Duration
	ended bool
}

func (h *holder) Idle(time.Time) time.Duration { return h.idle }
func (h *holder) End()                         { h.ended = true }

// busyHolder returns a holder that is never idle.
func busyHolder() *holder { return &holder{idle: -1} }

func acquire(t *testing.T, p *Pool, name string, n int64, h Holder) *Permit {
	t.Helper()
	l, err := p.Acquire(t.Context(), name, n, h)
	if err != nil {
		t.Fatal(err)
	}
	return l
}

// waitForQueueLength blocks until n requests are queued in the pool.
func (p *Pool) waitForQueueLength(n int) {
	for waiting := -1; waiting != n; runtime.Gosched() {
		p.mu.Lock()
		waiting = len(p.waiting)
		p.mu.Unlock()
	}
}

// wantUsage checks the number of used units and of callers in the pool.
func (p *Pool) wantUsage(t *testing.T, used int64, callers int) {
	t.Helper()
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.used != used || len(p.callers) != callers {
		t.Errorf("%d units are used by %d callers, want %d by %d", p.used, len(p.callers), used, callers)
	}
}

// Permits can be released in any order, and even twice, without leaving state in the pool.
func TestReleaseLeavesNothing(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		p := &Pool{Size: 100}
		var permits []*Permit
		for i := range 10 {
			permits = append(permits, acquire(t, p, fmt.Sprint(i%3), int64(i+1), busyHolder()))
		}
		p.wantUsage(t, 55, 3)

		permits[9].Shrink(20)
		permits[9].Shrink(4)
		p.wantUsage(t, 49, 3)

		for _, i := range []int{9, 0, 5, 5, 1, 8, 2, 7, 3, 6, 4} {
			permits[i].Release()
		}
		(*Permit)(nil).Release()
		acquire(t, p, "nothing", 0, busyHolder()).Release()
		if p.wantUsage(t, 0, 0); len(p.permits) != 0 {
			t.Errorf("%d permits are left, want none", len(p.permits))
		}
	})
}

// A permit for zero units, such as that for a push with an empty body, must not let a caller exceed its share.
func TestEmptyPermitDoesNotRaiseACallersShare(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		p := &Pool{Size: 100}
		first, second := acquire(t, p, "greedy", 0, busyHolder()), acquire(t, p, "greedy", 0, busyHolder())
		second.Release()
		acquire(t, p, "greedy", 50, busyHolder())
		first.Release()
		if _, err := p.Acquire(t.Context(), "greedy", 50, busyHolder()); !errors.Is(err, ErrFlood) {
			t.Errorf("acquiring the second half of the pool = %v, want ErrFlood", err)
		}
		p.wantUsage(t, 50, 1)
	})
}

// Among waiting callers, the pool first serves the one that holds the fewest units, even if it arrived last.
func TestSmallestCallerIsServedFirst(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		p := &Pool{Size: 4, Queue: 10, Wait: time.Minute}
		greedy := []*Permit{acquire(t, p, "greedy", 1, busyHolder()), acquire(t, p, "greedy", 1, busyHolder())}
		second := acquire(t, p, "second", 1, busyHolder())
		acquire(t, p, "third", 1, busyHolder())

		served := make(chan string, 3)
		for i, name := range []string{"greedy", "second", "newcomer"} {
			go func() {
				if _, err := p.Acquire(t.Context(), name, 1, busyHolder()); err != nil {
					t.Error(err)
				}
				served <- name
			}()
			p.waitForQueueLength(i + 1)
		}

		for i, want := range []string{"newcomer", "greedy"} { // After the second release, greedy holds no permits.
			greedy[i].Release()
			if got := <-served; got != want {
				t.Errorf("the caller %q was served next, want %q", got, want)
			}
		}

		second.Release()
		if got := <-served; got != "second" {
			t.Errorf("the caller %q was served last, want \"second\"", got)
		}
	})
}

// A new caller is served before one that was served already, even if that one has waited longer.
func TestNewcomersAreServedFirst(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		p := &Pool{Size: 1, Queue: 10, Wait: time.Minute}
		first := acquire(t, p, "greedy", 1, busyHolder())

		served := make(chan string, 2)
		for i, name := range []string{"greedy", "newcomer"} {
			go func() {
				l, err := p.Acquire(t.Context(), name, 1, busyHolder())
				if err != nil {
					t.Error(err)
				}
				served <- name
				l.Release()
			}()
			p.waitForQueueLength(i + 1)
		}

		first.Release()
		if got := <-served; got != "newcomer" {
			t.Errorf("the caller %q was served first, want \"newcomer\"", got)
		}
		<-served
	})
}

// A full pool evicts finished holders first. Then, among the holders that have been idle for at least Patience, it
// evicts the longest-idle one of the caller that holds the most units.
func TestFullPoolEvictsTheLongestIdleHolder(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		p := &Pool{Size: 8, Patience: time.Second, Queue: 1, Wait: time.Millisecond}
		order := []*holder{{idle: Ended}, {idle: 2 * time.Second}, {idle: time.Second}, {idle: time.Hour}}
		kept := []*holder{busyHolder(), busyHolder(), {idle: time.Second - 1}, busyHolder()}
		for name, holders := range map[string][]*holder{
			"most": {kept[0], order[2], order[1], kept[1]}, "other": {order[3], kept[2]}, "third": {kept[3], order[0]},
		} {
			for _, h := range holders {
				acquire(t, p, name, 1, h)
			}
		}

		for i, h := range order {
			if h.ended {
				t.Errorf("holder %d was evicted before its turn, want it to still hold its permit", i)
			}
			if acquire(t, p, fmt.Sprint("newcomer ", i), 1, busyHolder()); !h.ended {
				t.Errorf("holder %d wasn't evicted although a new caller needed its place in the full pool", i)
			}
		}

		if _, err := p.Acquire(t.Context(), "late", 1, busyHolder()); !errors.Is(err, ErrBusy) {
			t.Errorf("Acquire while no holder is idle = %v, want ErrBusy", err)
		}
		if slices.ContainsFunc(kept, func(h *holder) bool { return h.ended }) {
			t.Error("a holder was evicted before it had been idle for Patience")
		}

		if got, want := p.Usage(), (Usage{Size: 8, Used: 8, Ended: 4, Refused: 1}); got != want {
			t.Errorf("the pool's Usage = %+v, want %+v", got, want)
		}
	})
}

// A caller that already holds half of the pool evicts one of its own idle holders, and never another caller's.
func TestCallerWithHalfEndsItsOwnHolder(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		p := &Pool{Size: 4}
		other := &holder{idle: time.Hour}
		acquire(t, p, "other", 1, other)
		own := []*holder{{idle: 1}, {idle: 3}, {idle: 2}}
		for _, h := range own {
			acquire(t, p, "one", 1, h)
		}
		if other.ended || own[0].ended == own[1].ended {
			t.Errorf("the caller's holders = %v and the other's = %v, want only one of the caller's first two evicted",
				own, other)
		}
		acquire(t, p, "one", 100, &holder{})
		if other.ended || !own[2].ended {
			t.Errorf("after a large request, the caller's holders = %v and the other's = %v, want only the caller's evicted",
				own, other)
		}
		p.wantUsage(t, 3, 2)
	})
}

// A full queue refuses the newest request of the caller with the most queued requests. A canceled request leaves no
// state in the pool.
func TestFullQueueRefusesTheBusiestCaller(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		p := &Pool{Size: 1, Queue: 3, Wait: time.Minute}
		served := acquire(t, p, "served", 1, busyHolder())
		ctx, cancel := context.WithCancel(t.Context())
		ended := make(chan error, 4)
		wait := func(name string) {
			go func() {
				_, err := p.Acquire(ctx, name, 1, busyHolder())
				ended <- err
			}()
		}

		for i := range 3 {
			wait("crowd")
			p.waitForQueueLength(i + 1)
		}
		if _, err := p.Acquire(ctx, "crowd", 1, busyHolder()); !errors.Is(err, ErrFlood) {
			t.Errorf("another request by the caller that fills the queue = %v, want ErrFlood", err)
		}

		wait("other")
		if err := <-ended; !errors.Is(err, ErrFlood) {
			t.Errorf("the request displaced by another caller = %v, want ErrFlood", err)
		}

		cancel()
		for range 3 {
			if err := <-ended; !errors.Is(err, context.Canceled) {
				t.Errorf("a canceled request = %v, want context.Canceled", err)
			}
		}

		served.Release()
		p.wantUsage(t, 0, 0)
	})
}

// When the holder of a permit becomes idle, the pool evicts it in favor of a request that is already waiting.
func TestWaitingRequestEvictsAHolderThatBecomesIdle(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		p := &Pool{Size: 1, Patience: time.Second, Queue: 1, Wait: time.Minute}
		since := time.Now()
		acquire(t, p, "slow", 1, stuck(since))
		acquire(t, p, "other", 1, busyHolder())
		if took := time.Since(since); took < p.Patience {
			t.Errorf("the idle holder was evicted after %s, want at least %s", took, p.Patience)
		}
	})
}

// stuck is a Holder that has been idle since the given time.
type stuck time.Time

func (s stuck) Idle(now time.Time) time.Duration { return now.Sub(time.Time(s)) }
func (stuck) End()                               {}

// A small request is served before large ones of other callers, even if those came first.
func TestSmallRequestIsServedFirst(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		p := &Pool{Size: 8, Queue: 10, Wait: time.Minute}
		full := []*Permit{acquire(t, p, "a", 4, busyHolder()), acquire(t, p, "b", 4, busyHolder())}

		served := make(chan int64, 3)
		for i, n := range []int64{4, 4, 1} {
			go func() {
				l, err := p.Acquire(t.Context(), fmt.Sprint(i), n, busyHolder())
				if err != nil {
					t.Error(err)
				}
				served <- n
				l.Release()
			}()
			p.waitForQueueLength(i + 1)
		}

		full[0].Shrink(3)
		if got := <-served; got != 1 {
			t.Errorf("a request for %d units was served first, want the request for 1", got)
		}

		full[1].Release()
		<-served
		<-served
	})
}

// Waiting requests take almost no CPU time, however many there are.
func TestWaitingIsCheap(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		p := &Pool{Size: 1, Queue: 1000, Wait: time.Minute}
		looks := &counter{}
		acquire(t, p, "holder", 1, looks)
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		var waiting sync.WaitGroup
		for i := range 1000 {
			waiting.Go(func() { _, _ = p.Acquire(ctx, fmt.Sprint(i), 1, busyHolder()) })
		}
		waiting.Wait()
		if n := looks.Load(); n > 2000 { // Each new request should cause about one check.
			t.Errorf("the pool checked the holder %d times in a second, want at most 2000", n)
		}
	})
}

// counter is a Holder that is never idle, and counts the pool's calls to Idle.
type counter struct{ atomic.Int64 }

func (c *counter) Idle(time.Time) time.Duration {
	c.Add(1)
	return -1
}
func (*counter) End() {}

// slowUpload is a holder that always makes progress just before it would count as idle.
type slowUpload struct{ began time.Time }

func (u slowUpload) Idle(now time.Time) time.Duration {
	return now.Sub(u.began) % (4600 * time.Millisecond)
}
func (slowUpload) End() {}

// When slow uploads fill the pool, waiting uploads don't evict running ones. A new caller gets the next free slot.
func TestSlowUploadsDontReplaceEachOther(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		p := &Pool{Size: 64, Patience: 5 * time.Second, Queue: 4096, Wait: time.Hour}
		var uploads sync.WaitGroup
		for i := range 640 {
			uploads.Go(func() {
				time.Sleep(time.Duration(i) * 100 * time.Millisecond)
				l, err := p.Acquire(t.Context(), fmt.Sprint(i%4), 1, slowUpload{time.Now()})
				if err != nil {
					t.Error(err)
				}
				time.Sleep(time.Minute)
				l.Release()
			})
		}

		time.Sleep(2*time.Minute + time.Second)
		began := time.Now()
		acquire(t, p, "newcomer", 1, nil).Release()
		if waited := time.Since(began); waited > time.Second {
			t.Errorf("a newcomer waited for %s, want at most 1s", waited)
		}

		uploads.Wait()
		if n := p.Usage().Ended; n > 0 {
			t.Errorf("%d uploads were evicted, want none", n)
		}
	})
}

func BenchmarkAcquire(b *testing.B) {
	p := &Pool{Size: 1024}
	h := busyHolder()
	b.ReportAllocs()
	for b.Loop() {
		l, _ := p.Acquire(b.Context(), "192.0.2.1", 1, h)
		l.Release()
	}
}

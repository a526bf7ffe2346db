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

func busy() *holder { return &holder{idle: -1} }

func acquire(t *testing.T, p *Pool, name string, n int64, h Holder) *Permit {
	t.Helper()
	l, err := p.Acquire(t.Context(), name, n, h)
	if err != nil {
		t.Fatal(err)
	}
	return l
}

// waitFor returns once n requests wait.
func (p *Pool) waitFor(n int) {
	for waiting := -1; waiting != n; runtime.Gosched() {
		p.mu.Lock()
		waiting = len(p.waiting)
		p.mu.Unlock()
	}
}

func (p *Pool) check(t *testing.T, used int64, callers int) {
	t.Helper()
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.used != used || len(p.callers) != callers {
		t.Errorf("%d units are used by %d callers, want %d by %d", p.used, len(p.callers), used, callers)
	}
}

// Leases can be released in any order, and twice, and leave nothing behind.
func TestReleaseLeavesNothing(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		p := &Pool{Size: 100}
		var permits []*Permit
		for i := range 10 {
			permits = append(permits, acquire(t, p, fmt.Sprint(i%3), int64(i+1), busy()))
		}
		p.check(t, 55, 3)

		permits[9].Shrink(20)
		permits[9].Shrink(4)
		p.check(t, 49, 3)

		for _, i := range []int{9, 0, 5, 5, 1, 8, 2, 7, 3, 6, 4} {
			permits[i].Release()
		}
		(*Permit)(nil).Release()
		acquire(t, p, "nothing", 0, busy()).Release()
		if p.check(t, 0, 0); len(p.permits) != 0 {
			t.Errorf("%d permits are left", len(p.permits))
		}
	})
}

// A caller with a permit of nothing, such as the push of an empty body, can't have more than its share.
func TestEmptyLeaseKeepsTheShare(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		p := &Pool{Size: 100}
		first, second := acquire(t, p, "greedy", 0, busy()), acquire(t, p, "greedy", 0, busy())
		second.Release()
		acquire(t, p, "greedy", 50, busy())
		first.Release()
		if _, err := p.Acquire(t.Context(), "greedy", 50, busy()); !errors.Is(err, ErrFlood) {
			t.Errorf("a caller with half of the pool gets the other half: %v", err)
		}
		p.check(t, 50, 1)
	})
}

// The caller that holds least is served first, even if it came last.
func TestSmallestCallerIsServedFirst(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		p := &Pool{Size: 4, Queue: 10, Wait: time.Minute}
		greedy := []*Permit{acquire(t, p, "greedy", 1, busy()), acquire(t, p, "greedy", 1, busy())}
		second := acquire(t, p, "second", 1, busy())
		acquire(t, p, "third", 1, busy())

		served := make(chan string, 3)
		for i, name := range []string{"greedy", "second", "newcomer"} {
			go func() {
				if _, err := p.Acquire(t.Context(), name, 1, busy()); err != nil {
					t.Error(err)
				}
				served <- name
			}()
			p.waitFor(i + 1)
		}

		for i, want := range []string{"newcomer", "greedy"} { // greedy holds nothing by then
			greedy[i].Release()
			if got := <-served; got != want {
				t.Errorf("%s is served before %s", got, want)
			}
		}

		second.Release()
		if got := <-served; got != "second" {
			t.Errorf("%s is served last", got)
		}
	})
}

// A new caller is served before one that was served already, even if that one has waited longer.
func TestNewcomersAreServedFirst(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		p := &Pool{Size: 1, Queue: 10, Wait: time.Minute}
		first := acquire(t, p, "greedy", 1, busy())

		served := make(chan string, 2)
		for i, name := range []string{"greedy", "newcomer"} {
			go func() {
				l, err := p.Acquire(t.Context(), name, 1, busy())
				if err != nil {
					t.Error(err)
				}
				served <- name
				l.Release()
			}()
			p.waitFor(i + 1)
		}

		first.Release()
		if got := <-served; got != "newcomer" {
			t.Errorf("%s is served first", got)
		}
		<-served
	})
}

// Of the holders that have been idle for the patience, the idlest one of the caller that holds most makes room.
// Finished holders go first.
func TestIdlestMakesRoom(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		p := &Pool{Size: 8, Patience: time.Second, Queue: 1, Wait: time.Millisecond}
		order := []*holder{{idle: Ended}, {idle: 2 * time.Second}, {idle: time.Second}, {idle: time.Hour}}
		kept := []*holder{busy(), busy(), {idle: time.Second - 1}, busy()}
		for name, holders := range map[string][]*holder{
			"most": {kept[0], order[2], order[1], kept[1]}, "other": {order[3], kept[2]}, "third": {kept[3], order[0]},
		} {
			for _, h := range holders {
				acquire(t, p, name, 1, h)
			}
		}

		for i, h := range order {
			if h.ended {
				t.Errorf("holder %d was ended too early", i)
			}
			if acquire(t, p, fmt.Sprint("newcomer ", i), 1, busy()); !h.ended {
				t.Errorf("holder %d made no room", i)
			}
		}

		if _, err := p.Acquire(t.Context(), "late", 1, busy()); !errors.Is(err, ErrBusy) {
			t.Errorf("while no holder is idle: %v", err)
		}
		if slices.ContainsFunc(kept, func(h *holder) bool { return h.ended }) {
			t.Error("a holder was ended within the patience")
		}

		if got, want := p.Usage(), (Usage{Size: 8, Used: 8, Ended: 4, Refused: 1}); got != want {
			t.Errorf("usage: %+v, want %+v", got, want)
		}
	})
}

// A caller that holds half of the pool ends its own idlest holder, and none of others.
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
			t.Errorf("%v made room, other: %v", own, other)
		}
		acquire(t, p, "one", 100, &holder{})
		if other.ended || !own[2].ended {
			t.Errorf("a large one got its half from %v, other: %v", own, other)
		}
		p.check(t, 3, 2)
	})
}

// A full queue refuses the newest request of the caller that has most of them in it. A request that gives up leaves
// nothing behind.
func TestQueueIsShared(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		p := &Pool{Size: 1, Queue: 3, Wait: time.Minute}
		served := acquire(t, p, "served", 1, busy())
		ctx, cancel := context.WithCancel(t.Context())
		ended := make(chan error, 4)
		wait := func(name string) {
			go func() {
				_, err := p.Acquire(ctx, name, 1, busy())
				ended <- err
			}()
		}

		for i := range 3 {
			wait("crowd")
			p.waitFor(i + 1)
		}
		if _, err := p.Acquire(ctx, "crowd", 1, busy()); !errors.Is(err, ErrFlood) {
			t.Errorf("one more of the crowd: %v", err)
		}

		wait("other")
		if err := <-ended; !errors.Is(err, ErrFlood) {
			t.Errorf("the crowd keeps its places in the queue: %v", err)
		}

		cancel()
		for range 3 {
			if err := <-ended; !errors.Is(err, context.Canceled) {
				t.Error(err)
			}
		}

		served.Release()
		p.check(t, 0, 0)
	})
}

// A holder that becomes idle makes room for requests that are already waiting.
func TestWaitingEndsWithPatience(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		p := &Pool{Size: 1, Patience: time.Second, Queue: 1, Wait: time.Minute}
		since := time.Now()
		acquire(t, p, "slow", 1, stuck(since))
		acquire(t, p, "other", 1, busy())
		if took := time.Since(since); took < p.Patience {
			t.Errorf("a holder is ended after %s", took)
		}
	})
}

// stuck is a holder that has been idle since a time.
type stuck time.Time

func (s stuck) Idle(now time.Time) time.Duration { return now.Sub(time.Time(s)) }
func (stuck) End()                               {}

// A small request is served before large ones of other callers, even if those came first.
func TestSmallRequestIsServedFirst(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		p := &Pool{Size: 8, Queue: 10, Wait: time.Minute}
		full := []*Permit{acquire(t, p, "a", 4, busy()), acquire(t, p, "b", 4, busy())}

		served := make(chan int64, 3)
		for i, n := range []int64{4, 4, 1} {
			go func() {
				l, err := p.Acquire(t.Context(), fmt.Sprint(i), n, busy())
				if err != nil {
					t.Error(err)
				}
				served <- n
				l.Release()
			}()
			p.waitFor(i + 1)
		}

		full[0].Shrink(3)
		if got := <-served; got != 1 {
			t.Errorf("a request for %d is served first", got)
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
			waiting.Go(func() { _, _ = p.Acquire(ctx, fmt.Sprint(i), 1, busy()) })
		}
		waiting.Wait()
		if n := looks.Load(); n > 2000 { // about one for each new request
			t.Errorf("%d looks at the holder in a second", n)
		}
	})
}

// counter is a busy holder that counts how often the pool looks at it.
type counter struct{ atomic.Int64 }

func (c *counter) Idle(time.Time) time.Duration {
	c.Add(1)
	return -1
}
func (*counter) End() {}

// slowUpload moves its next 64 KiB just before the patience ends.
type slowUpload struct{ began time.Time }

func (u slowUpload) Idle(now time.Time) time.Duration {
	return now.Sub(u.began) % (4600 * time.Millisecond)
}
func (slowUpload) End() {}

// When slow uploads fill the pool, those that wait don't replace the others. A newcomer gets the next free place.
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
			t.Errorf("a newcomer waited for %s", waited)
		}

		uploads.Wait()
		if n := p.Usage().Ended; n > 0 {
			t.Errorf("%d uploads were replaced", n)
		}
	})
}

func BenchmarkAcquire(b *testing.B) {
	p := &Pool{Size: 1024}
	h := busy()
	b.ReportAllocs()
	for b.Loop() {
		l, _ := p.Acquire(b.Context(), "192.0.2.1", 1, h)
		l.Release()
	}
}

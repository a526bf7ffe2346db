package outcome

import (
	"errors"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

var errBroken = errors.New("broken")

// play records a failure for each x and a success for each dot, each with its own subject and after a pause.
func play(tracker *Tracker, results string, pause time.Duration) {
	for i, result := range results {
		time.Sleep(pause)

		var err error
		if result == 'x' {
			err = errBroken
		}
		tracker.Request(LayerPulls, Subject{Reference: strconv.Itoa(i)}, err)
	}
}

func TestRequestsFailOnlyIfTheFailuresLast(t *testing.T) {
	const busy = 10 * time.Millisecond

	for _, test := range []struct {
		name           string
		results        string
		pause, silence time.Duration
		wantFailure    bool
	}{
		{name: "one request a minute", results: "...xxx", pause: time.Minute, wantFailure: true},
		{name: "one request in ten minutes", results: "xxx", pause: 10 * time.Minute, wantFailure: true},
		{name: "two failures", results: "xx", pause: time.Minute},
		{name: "occasional failures", results: "x...x...x...x", pause: time.Minute},
		{name: "every other request", results: "x.x.x.x.", pause: time.Minute, wantFailure: true},
		{name: "every other request on a busy node", results: strings.Repeat("x.", 2000), pause: busy, wantFailure: true},
		{name: "a few failures on a busy node", results: strings.Repeat("x.........", 1000), pause: busy},
		{name: "a failover", results: strings.Repeat("x", 2000), pause: busy, silence: time.Minute},
		{name: "one success", results: "xxxxxx.", pause: time.Minute, wantFailure: true},
		{name: "most succeed again", results: "xxxxxx...", pause: time.Minute},
		{name: "failures for 30 seconds", results: "xxx", pause: 15 * time.Second, wantFailure: true},
		{name: "failures for 28 seconds", results: "xxx", pause: 14 * time.Second},
		{name: "a third fails", results: "x..x..x..", pause: 10 * time.Second, wantFailure: true},
		{name: "less than a third fails", results: "x..x..x...", pause: 9 * time.Second},
		{name: "a failure 90 seconds ago is recent", results: "xxxxx....", pause: 18 * time.Second, wantFailure: true},
		{name: "an older failure isn't", results: "xxxxx....", pause: 19 * time.Second},
		{name: "only the last four count on a quiet node", results: "xxxx...", pause: 2 * time.Minute},
		{name: "all of the last four count", results: "xxxx..x.", pause: 2 * time.Minute},
		{
			name: "only the last hundred count on a busy node", pause: busy,
			results: strings.Repeat("x", 4000) + strings.Repeat(".", 67),
		},
		{
			name: "all of the last hundred count", pause: busy, wantFailure: true,
			results: strings.Repeat("x", 4000) + strings.Repeat(".", 66),
		},
		{name: "14 quiet minutes", results: "xxx", pause: time.Minute, silence: 14 * time.Minute, wantFailure: true},
		{name: "15 quiet minutes", results: "xxx", pause: time.Minute, silence: 15 * time.Minute},
	} {
		synctest.Test(t, func(t *testing.T) {
			var tracker Tracker
			play(&tracker, test.results, test.pause)
			time.Sleep(test.silence)

			if got := tracker.Failures(); (len(got) > 0) != test.wantFailure {
				t.Errorf("%s: failures = %v, want a failure: %t", test.name, got, test.wantFailure)
			}
		})
	}
}

func TestFailureHasTheStartOfItsStreakAndTheLastError(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var tracker Tracker
		play(&tracker, "xxx....x", time.Minute)
		began := time.Now()

		errLast := errors.New("the last error")
		play(&tracker, "x", time.Minute)
		tracker.Request(LayerPulls, Subject{}, errLast)

		got := tracker.Failures()
		if len(got) != 1 || !got[0].Since.Equal(began) || !errors.Is(got[0].Err, errLast) {
			t.Errorf("failures = %v, want one since %v with the last error", got, began)
		}
	})
}

// A busy node finds a run of successes by luck, so a streak gets a chance to end only every 15 seconds.
func TestSuccessesEndAStreakOnlyAtAReview(t *testing.T) {
	for wait, wantEnded := range map[time.Duration]bool{14 * time.Second: false, 15 * time.Second: true} {
		synctest.Test(t, func(t *testing.T) {
			var tracker Tracker
			began := time.Now()
			play(&tracker, "x.........", 0)

			time.Sleep(wait)
			play(&tracker, "xxxxxxxxxx", 0)
			play(&tracker, "x", time.Minute)

			if got := tracker.Failures(); len(got) != 1 || got[0].Since.After(began) != wantEnded {
				t.Errorf("failures that resume after %v = %v, want one that is a new streak: %t", wait, got, wantEnded)
			}
		})
	}
}

func TestFailuresFromBeforeTheStartCountForAQuietPeriod(t *testing.T) {
	for oldest, want := range map[time.Duration]int{14 * time.Minute: 1, 15 * time.Minute: 0} {
		synctest.Test(t, func(t *testing.T) {
			var tracker Tracker
			now := time.Now()
			tracker.Recall(LayerPulls, []time.Time{now.Add(-oldest), now.Add(-time.Minute), now}, errBroken)

			if got := tracker.Failures(); len(got) != want {
				t.Errorf("failures if the oldest of three was %v ago = %v, want %d", oldest, got, want)
			}
		})
	}
}

func TestRetriesDoNotMakeAFailureWidespread(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var tracker Tracker
		for range 40 {
			time.Sleep(time.Second)
			tracker.Request(LayerPulls, Subject{Reference: "a"}, errBroken)
			tracker.Request(LayerPulls, Subject{Reference: "b"}, errBroken)
		}
		if got := tracker.Failures(); len(got) != 1 || len(got[0].Subjects) != 2 {
			t.Errorf("failures while nothing works = %v, want one with two subjects", got)
		}

		play(&tracker, ".....", 0)
		if got := tracker.Failures(); len(got) != 1 || len(got[0].Subjects) != 0 {
			t.Errorf("failures while most content works = %v, want one without subjects", got)
		}
	})
}

func TestSmallBlobsDoNotHideFailingLargeOnes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var tracker Tracker
		for _, image := range []string{"a", "b", "c"} {
			tracker.Request(LayerPulls, Subject{Reference: image, Size: 1 << 20}, errBroken)
			play(&tracker, "........", 3*time.Second)
		}

		if got := tracker.Failures(); len(got) != 1 || len(got[0].Subjects) != 3 {
			t.Errorf("failures = %v, want one with three subjects", got)
		}
	})
}

func TestAtMostAThirdOfTheBytesMayFail(t *testing.T) {
	for succeeded, want := range map[int64]int{600: 0, 599: 1} {
		synctest.Test(t, func(t *testing.T) {
			var tracker Tracker
			for range 3 {
				time.Sleep(15 * time.Second)
				tracker.Request(LayerPulls, Subject{Size: 100}, errBroken)
			}

			tracker.Request(LayerPulls, Subject{Size: succeeded}, nil)
			play(&tracker, "..........", 0)

			if got := tracker.Failures(); len(got) != want {
				t.Errorf("failures after 300 bytes have failed and %d succeeded = %v, want %d", succeeded, got, want)
			}
		})
	}
}

func TestJobFailsFromItsSecondFailureUntilItSucceeds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var tracker Tracker
		want := []int{0, 0, 0, 1, 0}

		for i, err := range []error{errBroken, nil, errBroken, errBroken, nil} {
			tracker.Job(Retention, err)
			time.Sleep(time.Hour)

			if got := tracker.Failures(); len(got) != want[i] {
				t.Errorf("failures an hour after run %d = %v, want %d", i, got, want[i])
			}
		}
	})
}

func BenchmarkSuccessfulRequest(b *testing.B) {
	var tracker Tracker
	b.RunParallel(func(pb *testing.PB) {
		for pb.Next() {
			tracker.Request(LayerPulls, Subject{}, nil)
		}
	})
}

func TestForgetDropsOnlyTheFailureOfOneKindOfWork(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var tracker Tracker
		for range 3 {
			time.Sleep(time.Minute)
			tracker.Request(LayerPulls, Subject{}, errBroken)
			tracker.Job(Replication, errBroken)
		}
		if got := tracker.Failures(); len(got) != 2 {
			t.Fatalf("failures = %v, want two", got)
		}

		tracker.Forget(Replication)
		if got := tracker.Failures(); len(got) != 1 || got[0].Work != LayerPulls {
			t.Errorf("failures after replication was forgotten = %v, want only that of layer pulls", got)
		}
	})
}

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

package timing

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"
)

func TestHistogramBucketsAreCumulative(t *testing.T) {
	var h Histogram
	for _, d := range []time.Duration{time.Millisecond, time.Second, time.Minute} {
		h.Observe(d)
	}

	count, sum, buckets := h.Read()
	if count != 3 || sum != 61.001 || buckets[.0005] != 0 || buckets[.001] != 1 || buckets[10] != 2 {
		t.Errorf("the histogram has count %d, sum %v and buckets %v, want 3, 61.001 and cumulative buckets",
			count, sum, buckets)
	}
}

func TestPhasesAddUp(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var phases Phases
		ctx := phases.Attach(t.Context())

		for _, phase := range []Phase{Commit, Upstream, Commit} {
			end := Track(ctx, phase)
			time.Sleep(time.Second)
			end()
		}
		Track(t.Context(), Disk)()

		if got := fmt.Sprint(phases.Summary()); got != "[commit=2s upstream=1s] 3s" {
			t.Errorf("the summary of the phases = %s, want [commit=2s upstream=1s] 3s", got)
		}
	})
}

package timing

import (
	"slices"
	"sync/atomic"
	"time"
)

// bounds are the upper limits of a Histogram's buckets, in seconds.
var bounds = [...]float64{.0005, .001, .0025, .005, .01, .025, .05, .1, .25, .5, 1, 2.5, 10}

// Histogram counts durations by their length. It spares the lower layers a dependency on the Prometheus client. The
// zero value is ready to use, and safe for concurrent use.
type Histogram struct {
	counts [len(bounds) + 1]atomic.Uint64 // The last count is for durations beyond all bounds.
	total  atomic.Int64
}

// Observe counts a duration.
func (h *Histogram) Observe(d time.Duration) {
	bucket, _ := slices.BinarySearch(bounds[:], d.Seconds())
	h.counts[bucket].Add(1)
	h.total.Add(int64(d))
}

// Read returns the number of durations and their sum in seconds. buckets maps each bound, in seconds, to the number of
// durations that don't exceed it.
func (h *Histogram) Read() (count uint64, sum float64, buckets map[float64]uint64) {
	buckets = make(map[float64]uint64)
	for i, bound := range bounds {
		count += h.counts[i].Load()
		buckets[bound] = count
	}

	return count + h.counts[len(bounds)].Load(), time.Duration(h.total.Load()).Seconds(), buckets
}

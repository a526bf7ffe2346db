package timing

import (
	"slices"
	"time"
)

const (
	windowSize = 5
	// minSamples keeps a single outlier, such as a request that had to open a connection, from counting as typical.
	minSamples = 3
)

// Window holds the latest five durations of an operation. The zero value is empty. It isn't safe for concurrent use.
type Window struct {
	samples [windowSize]time.Duration
	added   int
}

// Add records a duration, and forgets the oldest one if the window is full.
func (w *Window) Add(d time.Duration) {
	w.samples[w.added%windowSize] = d
	w.added++
}

// Summary returns the shortest, the median and the longest duration. All are 0 until the window has three durations.
func (w *Window) Summary() (shortest, median, longest time.Duration) {
	if w.added < minSamples {
		return 0, 0, 0
	}

	samples := w.samples
	sorted := samples[:min(w.added, windowSize)]
	slices.Sort(sorted)

	return sorted[0], sorted[(len(sorted)-1)/2], sorted[len(sorted)-1]
}

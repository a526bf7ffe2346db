package images

import (
	"testing"
	"time"

	"pier/fsm"
)

// A policy deletes images that nobody has pulled for long. A wrong clock in the past must not hide pulls.
func TestPullsAreNoted(t *testing.T) {
	for ago, noted := range map[time.Duration]int{
		time.Minute / 2: 0, 2 * time.Minute: 1, -365 * 24 * time.Hour: 1,
	} {
		p := pendingPulls{resolution: time.Minute}
		p.record("a", fsm.ManifestInfo{Pulled: time.Now().Add(-ago)})
		if got := len(p.take()); got != noted {
			t.Errorf("after a pull %v ago, %d were noted", ago, got)
		}
	}
}

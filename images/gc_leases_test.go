package images

import (
	"testing"
	"time"

	"pier/fsm"
)

// Retention policies delete images that haven't been pulled for a long time. A pull must therefore be recorded even if
// a wrong clock has dated the previous pull in the future.
func TestPullIsRecordedUnlessThePreviousOneIsRecent(t *testing.T) {
	for ago, noted := range map[time.Duration]int{
		time.Minute / 2: 0, 2 * time.Minute: 1, -365 * 24 * time.Hour: 1,
	} {
		p := pendingPulls{resolution: time.Minute}
		p.record("a", fsm.ManifestInfo{Pulled: time.Now().Add(-ago)}, "")
		if got := len(p.take()); got != noted {
			t.Errorf("with the previous pull %v ago, %d pulls were recorded, want %d", ago, got, noted)
		}
	}
}

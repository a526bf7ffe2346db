package history

import (
	"testing"
	"time"

	"pier/internal/disk"
)

func TestMergeSumsTheLastDayAndForecastsFullDisks(t *testing.T) {
	var filling, steady Recorder
	now := time.Date(2026, 1, 1, 0, 5, 0, 0, time.UTC)
	for i := range int64(2 * Points) {
		now = now.Add(Step)
		filling.Count(now, 1, i)
		filling.Measure(now, disk.Usage{Size: 1100, Reserve: 100, Free: 491 - i})
		steady.Count(now, 1, 0)
		steady.Count(now.Add(-time.Hour), 1, 0) // Simulate a clock that has jumped back by an hour.
		steady.Measure(now, disk.Usage{Size: 1000, Free: 250})
	}

	if n := len(filling.Points()); n != Points {
		t.Errorf("a node keeps %d points, want %d", n, Points)
	}

	nodes := map[string][]Point{"filling": filling.Points(), "steady": steady.Points(), "new": nil}
	day := Merge(now, nodes)
	last := Points - 1
	if day.Pushes[0] != 3 || day.Pulls[last] != int64(2*Points-1) || day.DiskUse[0] != 75 || day.DiskUse[last] != 80 {
		t.Errorf("merged day = %+v, want 3 pushes at first, %d pulls at last, and disk use from 75 to 80", day, 2*Points-1)
	}
	if day.FullNode != "filling" || day.FullIn.Round(time.Minute) != 200*Step {
		t.Errorf("the forecast says that %q is full in %v, want \"filling\" in %v", day.FullNode, day.FullIn, 200*Step)
	}

	if day := Merge(now.Add(24*time.Hour-2*Step), nodes); day.FullNode != "" || day.Pushes[1] != 3 || day.Pushes[2] != 0 {
		t.Errorf("merged history a day later = %+v, want no forecast, 3 pushes at point 1 and none at point 2", day)
	}
}

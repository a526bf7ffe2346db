package history

import (
	"testing"
	"time"

	"pier/internal/disk"
)

func TestDay(t *testing.T) {
	var filling, steady Recorder
	now := time.Date(2026, 1, 1, 0, 5, 0, 0, time.UTC)
	for i := range int64(2 * Points) {
		now = now.Add(Step)
		filling.Count(now, 1, i)
		filling.Measure(now, disk.Usage{Size: 1100, Reserve: 100, Free: 491 - i})
		steady.Count(now, 1, 0)
		steady.Count(now.Add(-time.Hour), 1, 0) // the clock has gone back
		steady.Measure(now, disk.Usage{Size: 1000, Free: 250})
	}

	if n := len(filling.Points()); n != Points {
		t.Errorf("a node keeps %d points", n)
	}

	nodes := map[string][]Point{"filling": filling.Points(), "steady": steady.Points(), "new": nil}
	day := Merge(now, nodes)
	last := Points - 1
	if day.Pushes[0] != 3 || day.Pulls[last] != int64(2*Points-1) || day.DiskUse[0] != 75 || day.DiskUse[last] != 80 {
		t.Errorf("the day is %+v", day)
	}
	if day.FullNode != "filling" || day.FullIn.Round(time.Minute) != 200*Step {
		t.Errorf("%q is full in %v", day.FullNode, day.FullIn)
	}

	if day := Merge(now.Add(24*time.Hour-2*Step), nodes); day.FullNode != "" || day.Pushes[1] != 3 || day.Pushes[2] != 0 {
		t.Errorf("a day later it is %+v", day)
	}
}

package cli

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

func TestProgressFitsTheTerminalWidth(t *testing.T) {
	for columns, want := range map[int]string{
		0: " 25 %  1 of 4 tags\\u001b[2J\n100 %  all\n",
		40: "\r[=====               ]  25 %  1 of 4 ta\r[====================] 100 %  all      \r" +
			strings.Repeat(" ", 39) + "\r",
	} {
		var out strings.Builder
		p := &Progress{to: &out, columns: columns}
		p.Update(1, 4, "1 of 4 tags\x1b[2J")
		p.Update(5, 4, "all")
		p.Clear()
		if out.String() != want {
			t.Errorf("progress output with %d columns = %q, want %q", columns, out.String(), want)
		}
	}
}

func TestProgressShowsElapsedTimeIfTotalIsUnknown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var out strings.Builder
		p := &Progress{to: &out, interval: lineInterval, shown: time.Now()}

		stop := p.ShowElapsed("searching")
		time.Sleep(25 * time.Second)
		stop()

		if want := "searching (10s)\nsearching (20s)\n"; out.String() != want {
			t.Errorf("progress output = %q, want %q", out.String(), want)
		}
	})
}

func TestProgressEstimatesEachStep(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var out strings.Builder
		p := &Progress{to: &out}

		// Each pair is the work done and the total. Progress starts at 50%, as after a resumed transfer, and that initial
		// amount must not affect the estimated time left.
		for _, step := range [][2]int64{{50, 100}, {60, 100}, {100, 1000}, {200, 1000}, {1000, 1000}} {
			p.Update(step[0], step[1], "x")
			time.Sleep(10 * time.Second)
		}

		if want := " 50 %  x\n 60 %  x, 40s left\n 10 %  x\n 20 %  x, 1m20s left\n100 %  x\n"; out.String() != want {
			t.Errorf("progress output = %q, want %q", out.String(), want)
		}
	})
}

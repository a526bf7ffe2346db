package html

import "testing"

func TestChartsHaveRoundAxes(t *testing.T) {
	for largest, want := range map[int64]int64{0: 2, 2: 2, 3: 4, 10: 10, 11: 20, 570: 600, 1001: 2000} {
		if got := (Series{0, largest}).Counts().Top; got != want {
			t.Errorf("the axis for %d ends at %d, want %d", largest, got, want)
		}
	}

	if got := (Series{0, 50}).Percentages().Bars(); got != "M1 40v-20h.8v20z" {
		t.Errorf("50 percent is drawn as %q, want a bar of half the chart's height", got)
	}
}

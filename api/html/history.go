package html

import (
	"fmt"
	"slices"
	"strings"
	"time"
)

// Day is the last day of the cluster, see history.Day. FullNode is empty if no disk fills up.
type Day struct {
	Pushes, Pulls, DiskUse Series
	FullIn                 time.Duration
	FullNode               string
	LastBackup             time.Time // zero if there was none
}

// Series has the values of a bar chart, the oldest first.
type Series []int64

// chartHeight is the height of a chart's picture. Each bar is one unit wide.
const chartHeight = 40

// Sum returns the sum of the values.
func (c Series) Sum() (sum int64) {
	for _, v := range c {
		sum += v
	}
	return sum
}

// Last returns the newest value that isn't 0, or 0.
func (c Series) Last() int64 {
	for _, v := range slices.Backward(c) {
		if v != 0 {
			return v
		}
	}
	return 0
}

// Bars returns the bars as the data of an SVG path. The picture's top is the value top, or the largest value if that
// is more.
func (c Series) Bars(top int64) string {
	for _, v := range c {
		top = max(top, v)
	}
	var path strings.Builder
	for i, v := range c {
		if v > 0 {
			height := max(1, v*chartHeight/top)
			fmt.Fprintf(&path, "M%d %dv-%dh.8v%dz", i, chartHeight, height, height)
		}
	}
	return path.String()
}

package html

import (
	"fmt"
	"slices"
	"strings"
	"time"
)

// Day holds the statistics of the last 24 hours for the Cluster page. Most of them come from history.Day.
type Day struct {
	Pushes, Pulls Series
	// DiskUse is the usage of the fullest disk, in percent.
	DiskUse Series

	// FullIn estimates how long it will take until the disk of FullNode is full. FullNode is empty if no disk is
	// expected to fill up.
	FullIn   time.Duration
	FullNode string

	// LastBackup is the zero time if the cluster has never been backed up.
	LastBackup time.Time
}

// Series holds the values of a bar chart, oldest first.
type Series []int64

// chartHeight is the height of a bar chart in SVG units. Each bar takes up one unit of width.
const chartHeight = 40

// Sum returns the total of all values in the series.
func (s Series) Sum() int64 {
	var sum int64
	for _, value := range s {
		sum += value
	}
	return sum
}

// Last returns the most recent non-zero value, or 0 if there is none.
func (s Series) Last() int64 {
	for _, value := range slices.Backward(s) {
		if value != 0 {
			return value
		}
	}
	return 0
}

// BarChart is a chart whose vertical axis runs from 0 to Top. Suffix follows each number on that axis.
type BarChart struct {
	Values Series
	Top    int64
	Suffix string
}

// Counts returns a chart whose axis ends at a round, even number, so that its middle is a whole number too.
func (s Series) Counts() BarChart {
	var largest int64 = 1
	for _, value := range s {
		largest = max(largest, value)
	}

	var step int64 = 2
	for largest > 5*step {
		step *= 10
	}

	steps := (largest + step - 1) / step
	return BarChart{Values: s, Top: steps * step}
}

// Percentages returns a chart whose axis ends at 100 percent.
func (s Series) Percentages() BarChart { return BarChart{Values: s, Top: 100, Suffix: "%"} }

// Ticks returns the numbers on the vertical axis, from top to bottom.
func (c BarChart) Ticks() []int64 { return []int64{c.Top, c.Top / 2, 0} }

// Bars returns the "d" attribute of the SVG path that draws the bars.
func (c BarChart) Bars() string {
	var path strings.Builder
	for i, value := range c.Values {
		if value > 0 {
			height := max(1, value*chartHeight/c.Top)
			fmt.Fprintf(&path, "M%d %dv-%dh.8v%dz", i, chartHeight, height, height)
		}
	}
	return path.String()
}

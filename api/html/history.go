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

// Bars draws the series as a bar chart, and returns the "d" attribute for an SVG path. The vertical axis runs from 0 to
// top, or to the largest value if that exceeds top.
func (s Series) Bars(top int64) string {
	for _, value := range s {
		top = max(top, value)
	}

	var path strings.Builder
	for i, value := range s {
		if value > 0 {
			height := max(1, value*chartHeight/top)
			fmt.Fprintf(&path, "M%d %dv-%dh.8v%dz", i, chartHeight, height, height)
		}
	}
	return path.String()
}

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

// koreanHistory has the Korean of the texts about the last day.
var koreanHistory = map[string]string{
	"Last 24 hours":            "최근 24시간",
	"Pushes: %s":               "push: %s회",
	"Pulls: %s":                "pull: %s회",
	"Fullest disk: %d percent": "가장 많이 찬 디스크: %d퍼센트",
	"At this rate, the disk of %s is full in %s.": "이 속도라면 %s의 디스크는 %s 뒤에 가득 찹니다.",
	"The last backup was made %s.":                "마지막 백업: %s.",
	"No backup has been made.":                    "아직 백업한 적이 없습니다.",
}

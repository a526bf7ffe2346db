package history

import (
	"encoding/json"
	"os"
	"slices"
	"sync"
	"time"

	"pier/internal/disk"
)

const (
	// Step is the length of the interval that one Point covers.
	Step = 15 * time.Minute
	// Points is the number of Step intervals in a day.
	Points = int(24 * time.Hour / Step)
)

// Point is one data point in the charts. It holds a node's activity during the interval that starts at Time and lasts
// for Step. Nodes exchange points as JSON.
type Point struct {
	Time   time.Time `json:"time"`
	Pushes int64     `json:"pushes"` // the number of manifests pushed
	Pulls  int64     `json:"pulls"`  // the number of manifests pulled

	// Size and Free are the disk's total and free bytes, not counting the space that Pier keeps in reserve. They come
	// from the last measurement in the interval, and are both 0 if there was none.
	Size int64 `json:"size"`
	Free int64 `json:"free"`
}

// Recorder records one node's activity over the last day, as a series of data points. The zero value is ready to use. A
// Recorder is safe for concurrent use.
type Recorder struct {
	mu     sync.Mutex
	points []Point
}

// Count adds the given numbers of manifest pushes and pulls to the interval that contains now.
func (r *Recorder) Count(now time.Time, pushes, pulls int64) {
	r.mu.Lock()
	defer r.mu.Unlock()

	p := r.at(now)
	p.Pushes += pushes
	p.Pulls += pulls
}

// Measure records the disk usage for the interval that contains now, replacing any earlier measurement in that
// interval.
func (r *Recorder) Measure(now time.Time, usage disk.Usage) {
	r.mu.Lock()
	defer r.mu.Unlock()

	p := r.at(now)
	p.Size = max(usage.Size-usage.Reserve, 0)
	p.Free = max(usage.Free-usage.Reserve, 0)
}

// at returns the point for the interval that contains now, and adds it if necessary. If the clock has been set back, at
// returns the newest point instead.
func (r *Recorder) at(now time.Time) *Point {
	start := now.Truncate(Step)
	isNewInterval := len(r.points) == 0 || start.After(r.points[len(r.points)-1].Time)
	if isNewInterval {
		expired := max(0, len(r.points)+1-Points)
		r.points = append(r.points[expired:], Point{Time: start})
	}

	return &r.points[len(r.points)-1]
}

// Points returns a copy of the recorded points, oldest first. There is at most one day's worth of them.
func (r *Recorder) Points() []Point {
	r.mu.Lock()
	defer r.mu.Unlock()

	return slices.Clone(r.points)
}

// Save atomically replaces the file at path with the recorded points, as JSON. It fails if the file can't be written.
func (r *Recorder) Save(path string) error {
	return disk.WriteFile(path, func(f *os.File) error {
		return json.NewEncoder(f).Encode(r.Points())
	})
}

// Load returns a Recorder with the points that Save wrote to path, or an empty Recorder if the file is missing or
// corrupt. It drops points that are later than now, since they must have been recorded while the clock was wrong.
func Load(path string, now time.Time) *Recorder {
	data, err := os.ReadFile(path)
	if err != nil {
		return new(Recorder)
	}

	var points []Point
	if err := json.Unmarshal(data, &points); err != nil {
		return new(Recorder)
	}

	inFuture := func(p Point) bool { return p.Time.After(now) }
	return &Recorder{points: slices.DeleteFunc(points, inFuture)}
}

// Day summarizes the last 24 hours of a whole cluster. Each array has one value per Step, and ends with the current
// interval.
type Day struct {
	Pushes, Pulls [Points]int64
	DiskUse       [Points]int64 // the usage of the fullest disk, in percent

	// FullIn estimates how long it will take until the first disk is full, and FullNode names that disk's node. FullNode
	// is empty if no disk will fill up within a year at the current rate.
	FullIn   time.Duration
	FullNode string
}

const (
	// minTrend is the shortest period on which a forecast is based, so that a single push isn't mistaken for a trend.
	minTrend = time.Hour
	// maxForecast is how far ahead a forecast looks.
	maxForecast = 365 * 24 * time.Hour
)

// Merge combines the points of all nodes, keyed by node name, into a summary of the 24 hours up to now.
func Merge(now time.Time, nodes map[string][]Point) Day {
	var day Day
	for name, points := range nodes {
		var measured []Point
		for _, p := range points {
			stepsAgo := int(now.Truncate(Step).Sub(p.Time) / Step)
			if stepsAgo < 0 || stepsAgo >= Points {
				continue
			}

			i := Points - 1 - stepsAgo
			day.Pushes[i] += p.Pushes
			day.Pulls[i] += p.Pulls

			if p.Size > 0 {
				percentUsed := 100 * (p.Size - p.Free) / p.Size
				day.DiskUse[i] = max(day.DiskUse[i], percentUsed)
				measured = append(measured, p)
			}
		}

		remaining, fillsUp := fullIn(measured)
		if fillsUp && (day.FullNode == "" || remaining < day.FullIn) {
			day.FullIn = remaining
			day.FullNode = name
		}
	}

	return day
}

// fullIn estimates how long it will take until a disk is full, by extrapolating linearly from its first and last
// points. It returns false if there is too little data, or if the disk won't fill up within maxForecast.
func fullIn(points []Point) (time.Duration, bool) {
	if len(points) == 0 {
		return 0, false
	}

	first, last := points[0], points[len(points)-1]
	period := last.Time.Sub(first.Time)
	growth := first.Free - last.Free
	if period < minTrend || growth <= 0 {
		return 0, false
	}

	remaining := float64(period) * float64(last.Free) / float64(growth)
	if remaining >= float64(maxForecast) {
		return maxForecast, false
	}

	return time.Duration(remaining), true
}

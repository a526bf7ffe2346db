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
	// Step is the time that one Point covers.
	Step = 15 * time.Minute
	// Points is how many of them make a day.
	Points = int(24 * time.Hour / Step)
)

// Point is what a node did from Time on, for one Step. Nodes send it to each other as JSON.
type Point struct {
	Time   time.Time `json:"time"`
	Pushes int64     `json:"pushes"` // of manifests
	Pulls  int64     `json:"pulls"`
	// Size is the disk's size less its reserve, and Free the part of it that is free, in bytes. They are from the last
	// measurement in the step, or both 0.
	Size int64 `json:"size"`
	Free int64 `json:"free"`
}

// Recorder records the points of a node. The zero value is ready, and safe for concurrent use.
type Recorder struct {
	mu     sync.Mutex
	points []Point
}

// Count adds pushes and pulls.
func (r *Recorder) Count(now time.Time, pushes, pulls int64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	p := r.at(now)
	p.Pushes, p.Pulls = p.Pushes+pushes, p.Pulls+pulls
}

// Measure records the use of the disk.
func (r *Recorder) Measure(now time.Time, u disk.Usage) {
	r.mu.Lock()
	defer r.mu.Unlock()
	p := r.at(now)
	p.Size, p.Free = max(u.Size-u.Reserve, 0), max(u.Free-u.Reserve, 0)
}

// at returns the point of a time. If the clock has gone back, that is the newest point.
func (r *Recorder) at(now time.Time) *Point {
	if start := now.Truncate(Step); len(r.points) == 0 || start.After(r.points[len(r.points)-1].Time) {
		r.points = append(r.points[max(0, len(r.points)+1-Points):], Point{Time: start})
	}
	return &r.points[len(r.points)-1]
}

// Points returns at most a day's points, the oldest first.
func (r *Recorder) Points() []Point {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.Clone(r.points)
}

// Save writes the points to a file.
func (r *Recorder) Save(path string) error {
	return disk.WriteFile(path, func(f *os.File) error { return json.NewEncoder(f).Encode(r.Points()) })
}

// Load returns a recorder with the points that Save has written. It ignores a missing or damaged file, and points after
// now, which a wrong clock has dated.
func Load(path string, now time.Time) *Recorder {
	var points []Point
	if data, err := os.ReadFile(path); err != nil || json.Unmarshal(data, &points) != nil {
		return new(Recorder)
	}
	return &Recorder{points: slices.DeleteFunc(points, func(p Point) bool { return p.Time.After(now) })}
}

// Day is the last day of a cluster. Its lists have a value for each Step, and end with the current one.
type Day struct {
	Pushes, Pulls [Points]int64
	DiskUse       [Points]int64 // of the fullest disk, in percent
	// FullIn is when the first disk will be full if it goes on filling as it did, and FullNode names its node. FullNode
	// is empty if no disk will be full within a year.
	FullIn   time.Duration
	FullNode string
}

const (
	minTrend    = time.Hour // a single push says nothing about the future
	maxForecast = 365 * 24 * time.Hour
)

// Merge returns the day that ends now, from the points of the nodes by their names.
func Merge(now time.Time, nodes map[string][]Point) Day {
	var day Day
	for name, points := range nodes {
		var measured []Point
		for _, p := range points {
			i := Points - 1 - int(now.Truncate(Step).Sub(p.Time)/Step)
			if i < 0 || i >= Points {
				continue
			}
			day.Pushes[i] += p.Pushes
			day.Pulls[i] += p.Pulls
			if p.Size > 0 {
				day.DiskUse[i] = max(day.DiskUse[i], 100*(p.Size-p.Free)/p.Size)
				measured = append(measured, p)
			}
		}
		if in, ok := fullIn(measured); ok && (day.FullNode == "" || in < day.FullIn) {
			day.FullIn, day.FullNode = in, name
		}
	}
	return day
}

// fullIn extends the line from the first point to the last one, until the disk is full.
func fullIn(points []Point) (time.Duration, bool) {
	if len(points) == 0 {
		return 0, false
	}
	first, last := points[0], points[len(points)-1]
	span, used := last.Time.Sub(first.Time), first.Free-last.Free
	if span < minTrend || used <= 0 {
		return 0, false
	}
	in := float64(span) * float64(last.Free) / float64(used)
	return time.Duration(min(in, float64(maxForecast))), in < float64(maxForecast)
}

package html

import "time"

// Upstream is a registry that repositories are copied from.
type Upstream struct {
	Name string
	// Settings has the text of each setting by the name of its flag.
	Settings           map[string]string
	Repositories, Tags int
	Bytes              int64
	HitRate            string // empty before the first pull
	Saved, Fetched     int64  // bytes that clients got without a download, and bytes of downloads
	// Asked is the time of the last request to the upstream. If that failed, Failure says why.
	Asked, FailsSince time.Time
	Failure           string
	RateLimit         *RateLimit
	// Copying is the pass that is under way, and LastPass the last one that has ended. Due says that one was asked for.
	Copying, LastPass *Pass
	Due               bool
	Waiting           int
	Moves             []WaitingMove // the oldest ones
}

// RateLimit says how many pulls an upstream still allows. Limit is 0 if it isn't known.
type RateLimit struct{ Remaining, Limit int }

// Pass is one run over the repositories that an upstream copies ahead.
type Pass struct {
	Ended                       time.Time
	Tags, Done, Changed, Failed int
	Bytes                       int64
	MinutesLeft                 int // 0 if unknown
	Failures                    []PassFailure
	Collisions                  []string
	Error                       string
}

// Percent returns how much of the pass is done.
func (p Pass) Percent() int { return 100 * p.Done / max(p.Tags, 1) }

// Complete reports whether the pass copied all that it should.
func (p Pass) Complete() bool { return p.Error == "" && p.Failed == 0 }

// PassFailure names an image that could not be copied.
type PassFailure struct{ Image, Reason string }

// WaitingMove is a tag that keeps its old image here until Until.
type WaitingMove struct {
	Repository, Tag, Digest string
	Since, Until            time.Time
}

// Upstreams lists all upstreams.
type Upstreams struct {
	Rows      []Upstream
	MayChange bool
}

// UpstreamPage describes one upstream. Removing says that the visitor is about to remove it.
type UpstreamPage struct {
	Upstream
	MayChange, Removing bool
}

// UpstreamForm is the page that adds an upstream, or changes one. Values has the text of each setting by its name.
type UpstreamForm struct {
	Name    string
	New     bool
	Values  map[string]string
	Failure string // why the last attempt changed nothing
}

// Field returns a text field of the form.
func (f UpstreamForm) Field(name, label, hint string) Field {
	return Field{name, f.Values[name], label, hint}
}

// Field is a text field with a label, and a hint below it.
type Field struct{ Name, Value, Label, Hint string }

// Origin says where a copy comes from: its upstream, and its name there.
type Origin struct{ Upstream, Home string }

func (Upstreams) page() string    { return "upstreams" }
func (UpstreamPage) page() string { return "upstream" }
func (UpstreamForm) page() string { return "upstream-form" }

package html

import (
	"math"
	"time"

	"pier/api/client"
)

// Upstreams lists all upstreams.
type Upstreams struct {
	Rows      []client.Upstream
	MayChange bool
}

// UpstreamPage describes one upstream. Removing says that the visitor is about to remove it.
type UpstreamPage struct {
	client.Upstream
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

// percentDone returns the progress of a sync run, from 0 to 100.
func percentDone(run *client.Pass) int {
	return 100 * run.Done / max(run.Tags, 1)
}

// minutesLeft estimates how much longer a sync run will take. It returns 0 if there is no estimate yet.
func minutesLeft(run *client.Pass) int {
	return int(math.Ceil(run.Remaining(time.Now()).Minutes()))
}

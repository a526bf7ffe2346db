package html

import (
	"math"
	"time"

	"pier/api/client"
)

// Upstreams is the page that lists all upstream registries.
type Upstreams struct {
	Rows      []client.Upstream
	MayChange bool
}

// UpstreamPage is the page that shows one upstream registry. If Removing is set, the page asks the visitor to confirm
// its removal.
type UpstreamPage struct {
	client.Upstream
	MayChange, Removing bool
}

// UpstreamForm is the page for adding or editing an upstream.
type UpstreamForm struct {
	Name string
	New  bool
	// Values maps the name of each setting to the text in its form field.
	Values map[string]string
	// Blocks lists mirrored repositories that the submitted allow list would block, which the visitor must confirm.
	Blocks []string
	// Publishes is set if the submitted settings would make private images public, which the visitor must confirm.
	Publishes bool
}

// Selection returns the value with which the visitor confirms the form's Blocks.
func (f UpstreamForm) Selection() string { return Selection(f.Values) }

// Selection identifies the repositories that an upstream's settings select. It is never empty.
func Selection(settings map[string]string) string {
	if settings["allow"] == "" || settings["also-public"] != "" {
		return settings["allow"] + " (public)"
	}
	return settings["allow"]
}

// Origin describes where a mirrored repository comes from. Home is the repository's name at the upstream registry.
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

package ui

import (
	"sync"
	"time"

	"pier/api/client"
	"pier/api/html"
)

// healthInterval is how long pages show the same status of the cluster. Getting a new one asks all nodes.
const healthInterval = 10 * time.Second

// healthCache has the cluster's problem, which every page shows.
type healthCache struct {
	mu        sync.Mutex
	requested time.Time
	updated   time.Time
	last      html.Problem
}

// claimRefresh reports whether the caller should get a new status. Until that is noted, other callers use the previous one.
func (h *healthCache) claimRefresh() bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	if time.Since(h.requested) < healthInterval {
		return false
	}
	h.requested = time.Now()
	return true
}

func (h *healthCache) update(status client.Status) {
	p := html.Problem{
		NoPushes:        len(status.Nodes) > 0 && !status.TakesPushes,
		LacksLayers:     status.LacksLayers,
		UnderReplicated: status.UnderReplicated,
	}
	for _, n := range status.Nodes {
		switch {
		case n.State != "alive":
			p.Down = append(p.Down, n.Name)
		case n.DiskFull || n.DiskFault != "":
			p.Unwritable = append(p.Unwritable, n.Name)
		case n.NotVoting != "":
			p.NotVoting = append(p.NotVoting, n.Name)
		}
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	h.last, h.updated, h.requested = p, time.Now(), time.Now()
	if !status.Quorum && len(status.Nodes) > 0 { // each page finds that out itself, and must see its end at once
		h.last, h.requested = html.Problem{}, time.Time{}
	}
}

// problem returns the last problem, unless it is too old to be trusted.
func (h *healthCache) problem() html.Problem {
	h.mu.Lock()
	defer h.mu.Unlock()
	if time.Since(h.updated) > 2*healthInterval {
		return html.Problem{}
	}
	return h.last
}

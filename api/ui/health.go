package ui

import (
	"sync"
	"time"

	"pier/api/client"
	"pier/api/ui/html"
)

// healthInterval is how long pages reuse the cluster's status. Refreshing it takes a request to every node.
const healthInterval = 10 * time.Second

// healthCache remembers what is wrong with the cluster, for the warning banner on every page. It is safe for concurrent
// use.
type healthCache struct {
	mu        sync.Mutex
	requested time.Time // when a refresh last started or finished
	updated   time.Time // when a refresh last finished
	last      html.Problem
}

// claimRefresh reports whether the caller should fetch a new status and pass it to update. It picks one caller per
// healthInterval, while the others keep using the cached result.
func (h *healthCache) claimRefresh() bool {
	h.mu.Lock()
	defer h.mu.Unlock()

	if time.Since(h.requested) < healthInterval {
		return false
	}
	h.requested = time.Now()
	return true
}

// update replaces the cached problem with the one that status shows.
func (h *healthCache) update(status client.Status) {
	h.mu.Lock()
	defer h.mu.Unlock()

	h.updated = time.Now()

	// A lost quorum isn't cached. Each page request checks the quorum itself, and the warning must disappear as soon as
	// the quorum is back.
	if !status.Quorum && len(status.Nodes) > 0 {
		h.last = html.Problem{}
		h.requested = time.Time{}
		return
	}

	h.last = problemOf(status)
	h.requested = h.updated
}

// problemOf extracts the contents of the warning banner from the cluster's status.
func problemOf(status client.Status) html.Problem {
	problem := html.Problem{
		NoPushes:        len(status.Nodes) > 0 && !status.TakesPushes,
		LacksLayers:     status.LacksLayers,
		UnderReplicated: status.UnderReplicated,
	}

	for _, node := range status.Nodes {
		switch {
		case node.State != "alive":
			problem.Down = append(problem.Down, node.Name)
		case node.DiskFull || node.DiskFault != "":
			problem.Unwritable = append(problem.Unwritable, node.Name)
		case node.NotVoting != "":
			problem.NotVoting = append(problem.NotVoting, node.Name)
		}
	}
	return problem
}

// problem returns the cached problem, or the zero value if the cache is too old to be trusted.
func (h *healthCache) problem() html.Problem {
	h.mu.Lock()
	defer h.mu.Unlock()

	if time.Since(h.updated) > 2*healthInterval {
		return html.Problem{}
	}
	return h.last
}

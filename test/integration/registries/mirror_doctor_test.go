package registries

import (
	"testing"
	"time"

	"pier/api/client"
	"pier/test/kit/bubble"
	"pier/test/kit/tier"
)

// Prometheus scrapes the metrics frequently, so a scrape must only rarely cause a login at an upstream. In contrast,
// `pier doctor` must log in on every run.
func TestScrapesRarelyReachTheUpstream(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		s := start(t, 3, nil)
		scrapeFor := func(minutes int) int {
			before := s.hub.Count()
			for range minutes {
				for _, x := range s.Nodes {
					_, _, err := x.Want(200, "GET", "/metrics", nil)
					s.Must(err)
				}
				time.Sleep(time.Minute)
			}
			return s.hub.Count() - before
		}

		if first, next, later := scrapeFor(2), scrapeFor(10), scrapeFor(6); first == 0 || next > 0 || later == 0 {
			t.Errorf("the upstream got %d requests in two minutes, %d in the next ten, and then %d, want some, none and some",
				first, next, later)
		}

		before := s.hub.Count()
		_, err := client.Diagnose.Do(t.Context(), s.Nodes[0].Control(), client.None{})
		if s.Must(err); s.hub.Count() < before+len(s.Nodes) {
			t.Errorf("pier doctor has sent %d requests to the upstream, want at least one per node", s.hub.Count()-before)
		}
	})
}

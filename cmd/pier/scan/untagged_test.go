package scan

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"testing"
	"time"

	"pier/api/client"
)

func TestExpiringUntaggedImageGoesAheadOfTheBacklog(t *testing.T) {
	f := follower{queue: newQueue()}
	f.Every = 24 * time.Hour
	f.enqueue([]client.ScanTarget{{Repository: "prod/app", Digest: "backlog", Tags: []string{"1"}}})

	now := time.Now()
	aged := func(age time.Duration) *client.ScanAttachment { return &client.ScanAttachment{Pushed: now.Add(-age)} }

	p := newPlan()
	p.onlyUntagged = true
	f.classify(client.ScanTarget{Repository: "prod/app", Digest: "valid", Report: aged(48 * time.Hour)}, now, p)
	f.classify(client.ScanTarget{Repository: "prod/db", Digest: "old", Report: aged(time.Hour), Expiring: true}, now, p)
	f.enqueue(p.due)

	if len(f.pending) != 2 || f.pending[0].Digest != "old" {
		t.Errorf("queue = %+v, want the expiring image and then the backlog", f.pending)
	}
}

func TestFailOnWorksWithANodeThatCannotSkipUntaggedImages(t *testing.T) {
	node := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		if r.URL.Query().Has("skip_untagged") {
			w.WriteHeader(http.StatusBadRequest)
		}
		fmt.Fprint(w, `{"notStored":1}`)
	}))
	defer node.Close()

	o := Options{Gate: true, Selectors: []Selector{{Pattern: "**"}}}
	skipped, err := Run(t.Context(), client.New(client.Options{Server: node.URL}), o)
	if err != nil || skipped.NotStored != 1 {
		t.Errorf("Run against a node that rejects skip_untagged = %+v, %v; want success with NotStored = 1", skipped, err)
	}
}

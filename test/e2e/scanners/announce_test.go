//go:build e2e

package scanners

import (
	"encoding/json"
	"errors"
	"net/http"
	"net/http/httptest"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"pier/api/client"
	"pier/test/kit/harness"
	"pier/test/kit/process"
	"pier/test/kit/wait"
)

// Grype's database gains a critical vulnerability between two scans. One leader dies between the scans, and the next
// one while the announcement is still waiting for the receiver.
func TestGrypeDatabaseUpdateIsAnnouncedAlthoughLeadersAreKilled(t *testing.T) {
	pier, err := process.Build(t.Context(), t.TempDir())
	must(t, err)
	t.Setenv("HOME", t.TempDir())

	// Grype is another program, so the nodes need the real clock.
	c := harness.StartWith(t, 3, harness.Options{Loopback: true})
	must(t, c.Leader().Push(newImage(t, "team/app", "amd64", exampleFiles())))

	var isUp atomic.Bool
	var refused atomic.Int32
	var mu sync.Mutex
	var announced []client.NewFindings

	receiver := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		var event struct{ Data client.Event }
		if json.NewDecoder(r.Body).Decode(&event) != nil || !isUp.Load() {
			refused.Add(1)
			w.WriteHeader(http.StatusServiceUnavailable)
			return
		}

		mu.Lock()
		defer mu.Unlock()
		announced = append(announced, *event.Data.Findings)
	}))
	t.Cleanup(receiver.Close)

	hook := client.WebhookRequest{Name: "security", URL: &receiver.URL, Registry: new("r.lan"), Severity: new("high")}
	must(t, client.AddWebhook.Run(t.Context(), c.Leader().Control(), hook))

	scanWith := func(known []advisory) {
		buildGrypeDatabaseOf(t, known)
		run(t, pier, "scan", "run", "**", "--with", "grype", "--server", c.Follower().URL())
	}
	replaceLeader := func() {
		leader := c.Leader()
		leader.Kill()
		c.Leader()
		leader.Start()
		c.WaitReady()
	}

	scanWith(advisories[1:])
	replaceLeader()
	scanWith(advisories)

	c.Eventually("the leader tries to deliver the event", func() bool { return refused.Load() > 0 })
	replaceLeader()
	isUp.Store(true)

	wait.Until(t, time.Minute, "the announcement", func() error {
		mu.Lock()
		defer mu.Unlock()

		if len(announced) == 0 {
			return errors.New("nothing has arrived")
		}
		return nil
	})

	mu.Lock()
	defer mu.Unlock()

	// The first scan's findings must not have been announced, because the image is older than the webhook.
	got := announced[0]
	isRightFinding := len(got.Worst) == 1 && got.Worst[0].ID == advisories[0].cve && got.New["critical"] == 2
	if !isRightFinding || !slices.Equal(got.Tags, []string{"1"}) || got.Scanner != "grype" {
		t.Errorf("the first announcement = %+v, want only %s, in two packages of the tag 1", got, advisories[0].cve)
	}
}

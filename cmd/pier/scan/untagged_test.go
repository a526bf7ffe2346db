package scan

import (
	"testing"
	"time"

	"pier/api/client"
)

func TestExpiringUntaggedImageGoesAheadOfTheBacklog(t *testing.T) {
	f := follower{
		queue: newQueue(),
		Every: 24 * time.Hour,
	}
	f.enqueue([]client.ScanTarget{{Repository: "prod/app", Digest: "backlog", Tags: []string{"1"}}})

	now := time.Now()
	aged := func(age time.Duration) *client.ScanAttachment { return &client.ScanAttachment{Pushed: now.Add(-age)} }

	p := newPlan()
	p.onlyUntagged = true
	f.classify(client.ScanTarget{Repository: "prod/app", Digest: "valid", Report: aged(48 * time.Hour)}, now, p)
	f.classify(client.ScanTarget{Repository: "prod/db", Digest: "old", Report: aged(time.Hour), Expiring: true}, now, p)
	f.classify(client.ScanTarget{Repository: "app", Digest: "live", Report: aged(48 * time.Hour), Pulled: true}, now, p)
	f.enqueue(p.due)

	if len(f.pending) != 3 || f.pending[0].Digest != "old" || f.pending[2].Digest != "live" {
		t.Errorf("queue = %+v, want the expiring image, the backlog, and then the pulled image", f.pending)
	}
}

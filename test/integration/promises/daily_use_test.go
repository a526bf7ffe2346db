package promises

import (
	"slices"
	"testing"
	"time"

	"pier/api/client"
	"pier/test/kit/bubble"
	"pier/test/kit/harness"
	"pier/test/kit/tier"
)

// The listings on one node show the times of the latest push and pull, even if other nodes have just served them.
func TestListsShowTheLastPull(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		c := harness.Start(t, 3)
		control := c.Nodes[0].Control()

		for _, tag := range []string{"1", "2"} {
			began := time.Now().Truncate(time.Millisecond)
			img := harness.NewImage("team/app", tag, 100)
			c.Must(c.Nodes[1].Push(img))
			c.Must(c.Nodes[2].Pull(img))

			repos, err := client.ListRepositories.Do(t.Context(), control, client.RepositoriesRequest{})
			c.Must(err)
			if r := repos.Repositories[0]; r.Pushed.Before(began) || r.Pulled.Before(began) {
				t.Errorf("want push and pull times from %v on, but the repository listing has %+v", began, r)
			}

			time.Sleep(2 * time.Minute)
			c.Must(c.Nodes[1].Pull(img))
			tags, err := client.ListTags.Do(t.Context(), control, client.TagsRequest{Repository: "team/app"})
			c.Must(err)
			if got := tags.Tags[0]; got.Pulled.Before(began.Add(time.Minute)) {
				t.Errorf("want a pull time at least a minute after %v, but the tag listing has %+v", began, got)
			}
		}
	})
}

func TestRetentionIsInTheAuditLog(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		c := harness.StartConfigured(t, 1, harness.Calm)
		control := c.Nodes[0].Control()
		for _, tag := range []string{"1.10", "1.8", "1.9"} {
			c.Must(c.Nodes[0].Push(harness.NewImage("team/app", tag, 100)))
		}
		c.Must(client.SetPolicy.Run(t.Context(), control, client.Policy{Pattern: "**", KeepVersions: 2}))
		time.Sleep(63 * time.Minute)
		page, err := client.ReadAudit.Do(t.Context(), control, client.AuditRequest{Repository: "team/app", Only: "changes"})
		c.Must(err)
		lines := slices.DeleteFunc(page.Lines, func(l client.AuditLine) bool { return l.Action != client.ActionRetention })
		if len(lines) != 1 || lines[0].Target != "team/app:1.8" {
			t.Errorf("retention entries in the audit log = %+v, want one for team/app:1.8", lines)
		}
	})
}

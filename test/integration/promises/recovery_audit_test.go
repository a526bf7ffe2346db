package promises

import (
	"slices"
	"strings"
	"testing"
	"time"

	"pier/api/backup"
	"pier/api/client"
	"pier/cmd/pier/repair"
	"pier/test/kit/bubble"
	"pier/test/kit/harness"
	"pier/test/kit/tier"
)

// wantAudit reads the whole audit log in small pages. It checks that each wanted change is there once, and that the
// log reports the given number of lost nodes.
func wantAudit(c *harness.Cluster, x *harness.Node, want []string, lostNodes int) {
	c.T.Helper()

	var log strings.Builder
	var lines []client.AuditLine
	page := client.AuditPage{Next: client.AuditStart, More: true}

	for page.More {
		var err error
		page, err = client.ReadAudit.Do(c.T.Context(), x.Control(), client.AuditRequest{After: page.Next, Limit: 2})
		c.Must(err)
		lines = append(lines, page.Lines...)
	}

	for _, line := range lines {
		if line.Status < 400 {
			log.WriteString(line.Action + " " + line.Target + line.Reference + "\n")
		}
	}
	for _, change := range want {
		if n := strings.Count(log.String(), change); n != 1 {
			c.T.Fatalf("the audit log on %s has %q %d times, want once:\n%s", x.Name, change, n, &log)
		}
	}

	if !slices.IsSortedFunc(lines, func(a, b client.AuditLine) int { return a.Time.Compare(b.Time) }) {
		c.T.Errorf("the audit log isn't sorted by time: %+v", lines)
	}
	if len(page.Gaps) != lostNodes || strings.Count(log.String(), client.ActionNodeLeft) != lostNodes {
		c.T.Errorf("want %d lost nodes in the audit log, got the gaps %v and the entries:\n%s", lostNodes, page.Gaps, &log)
	}
}

// The audit log has all changes after every node has been replaced in turn, and again after a restore.
func TestAuditOutlivesAllNodes(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		c := harness.Start(t, 3)
		var want []string

		for i, x := range c.Nodes {
			img := harness.NewImage("team/"+x.Name, x.Name, 100)
			c.Must(x.PushPatiently(img))
			time.Sleep(time.Second)

			c.Must(client.SetPolicy.Run(t.Context(), x.Control(), client.Policy{Pattern: img.Repo, Undo: "7d"}))
			c.Must(client.Purge.Run(t.Context(), x.Control(),
				client.PurgeRequest{Repository: img.Repo, Digest: string(img.Digest)}))

			want = append(want, "PUT manifest "+img.Tag, "/policy/set "+img.Repo, "/images/purge "+img.Repo)
			wantAudit(c, x, want, i)

			x.Kill()
			x.Wipe()
			x.Start()
			c.WaitReady()
			c.Eventually("the new node has replaced the old one", func() bool {
				stats, err := x.State().AuditStats()
				return err == nil && len(stats.Former) == i+1
			})
			// Give the replacement node time to become a voter.
			time.Sleep(30 * time.Second)
		}
		wantAudit(c, c.Nodes[0], want, 3)

		saved, point := backUpToDir(c, t.TempDir())
		for _, x := range c.Nodes {
			x.Kill()
			x.Wipe()
		}
		c.Must(repair.Restore(c.Nodes[0].Dir, "", func(state string, blobs backup.Paths) error {
			_, err := saved.Restore(t.Context(), point, state, blobs, noProgress)
			return err
		}))

		for _, x := range c.Nodes {
			x.Start()
			c.WaitReady()
		}
		wantAudit(c, c.Nodes[2], want, 6)
	})
}

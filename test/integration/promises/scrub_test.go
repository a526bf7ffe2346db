package promises

import (
	"os"
	"testing"
	"time"

	"pier/api/client"
	"pier/test/kit/bubble"
	"pier/test/kit/harness"
	"pier/test/kit/tier"
)

// skipUntil lets up to a month pass, until done returns true. After its start, a node's scrub makes up for three days
// of downtime, so the nodes can be stopped for most of that time.
func skipUntil(c *harness.Cluster, done func() bool) {
	for days := 0; days <= 30 && !done(); days += 3 {
		for _, x := range c.Nodes {
			x.Stop()
		}

		time.Sleep(3 * 24 * time.Hour)
		for _, x := range c.Nodes {
			x.Start()
		}
		time.Sleep(2 * time.Minute)
	}
}

// Both a manual and a background scrub find and replace a damaged layer that nobody pulls.
func TestScrubReplacesADamagedLayer(t *testing.T) {
	tier.Full(t)

	t.Parallel()
	for name, now := range map[string]bool{"now": true, "by itself": false} {
		bubble.Run(t, name, func(t *testing.T) {
			c := harness.StartConfigured(t, 2, harness.Calm)
			img := harness.NewImage("team/app", "1", 100_000)
			c.Must(c.Nodes[0].Push(img))
			c.Whole(img)

			d := img.AnyBlob()
			good, err := os.ReadFile(c.Nodes[1].BlobPath(d))
			c.Must(err)
			rotten := append([]byte{good[0] ^ 1}, good[1:]...)
			c.Must(os.WriteFile(c.Nodes[1].BlobPath(d), rotten, 0o600))

			isRepaired := func() bool {
				got, err := os.ReadFile(c.Nodes[1].BlobPath(d))
				return err == nil && string(got) == string(good)
			}

			if now {
				all, err := client.StartScrub.Do(t.Context(), c.Nodes[0].Control(), client.ScrubRequest{})
				if c.Must(err); len(all) != 2 || all[0].Node != c.Nodes[0].Name || all[0].Done+all[1].Done != 0 {
					t.Errorf("StartScrub = %+v, want both nodes in order, without any progress yet", all)
				}
			} else {
				skipUntil(c, isRepaired)
			}

			c.Eventually("the layer is repaired", isRepaired)

			nodes, err := client.GetScrub.Do(t.Context(), c.Nodes[0].Control(), client.None{})
			if c.Must(err); len(nodes) != 2 || nodes[0].Damaged+nodes[1].Damaged != 1 {
				t.Errorf("scrub results = %+v, want two nodes with one damaged blob in total", nodes)
			}

			if now {
				c.Eventually("the nodes report the end of the check", func() bool {
					nodes, err := client.GetScrub.Do(t.Context(), c.Nodes[0].Control(), client.None{})
					return err == nil && !nodes[0].Checked.IsZero() && !nodes[1].Checked.IsZero()
				})
			}
		})
	}
}

// A manual scrub resumes after a restart. Once it has finished, another restart doesn't repeat it.
func TestScrubGoesOnAfterARestart(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := harness.Start(t, 1)
		x := c.Nodes[0]
		c.Must(x.Push(harness.NewImage("team/app", "1", 4<<20))) // Scrubbing this layer takes 80 ms.

		restart := func() {
			x.Kill()
			x.Start()
			c.WaitReady()
			time.Sleep(time.Second)
		}

		_, err := client.StartScrub.Do(t.Context(), x.Control(), client.ScrubRequest{})
		c.Must(err)
		time.Sleep(time.Millisecond)

		for _, read := range []bool{true, false} {
			restart()
			nodes, err := client.GetScrub.Do(t.Context(), x.Control(), client.None{})
			if err != nil || nodes[0].Checked.IsZero() || read != (nodes[0].Files > 0) {
				t.Errorf("scrub status after a restart = %+v, %v, want a finished scrub with (Files > 0) = %t", nodes, err, read)
			}
		}
	})
}

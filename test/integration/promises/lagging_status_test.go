package promises

import (
	"testing"
	"time"

	"pier/api/client"
	"pier/test/kit/bubble"
	"pier/test/kit/harness"
	"pier/test/kit/tier"
)

// A node with a full disk misses a push, or only its manifest, because it can't reach the leader. The image has two
// replicas, so no node may say that pulls survive two failures.
func TestStatusCountsThePushThatANodeHasMissed(t *testing.T) {
	tier.Full(t)

	for name, knowsBlob := range map[string]bool{"the whole push": false, "the manifest": true} {
		bubble.Run(t, name, func(t *testing.T) {
			c := harness.Start(t, 3)
			leader, lagging := c.Leader(), c.Follower()
			img := harness.NewImage("team/app", "1")
			lagging.Disk.Fill(0)

			pushBlob := func() { c.Must(leader.PushBlob(img.Repo, img.AnyBlob(), img.Blobs[img.AnyBlob()])) }
			if knowsBlob {
				pushBlob()
			}
			time.Sleep(time.Second) // Wait until all nodes have applied the same entries.

			c.Net.Refuse(leader.Name, lagging.Name)
			if !knowsBlob {
				pushBlob()
			}
			img.Blobs = nil
			c.Must(leader.Push(img))

			for _, x := range c.Others(leader) {
				status, err := client.GetStatus.Do(t.Context(), x.Control(), client.None{})
				c.Must(err)
				if status.LayersCanFail > 1 {
					t.Errorf("%s says that pulls survive %d failures while %s lags, want at most 1",
						x.Name, status.LayersCanFail, lagging.Name)
				}
			}
			lagging.Disk.Free()
		})
	}
}

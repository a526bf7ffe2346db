package promises

import (
	"testing"

	"pier/cmd/pier/repair"
	"pier/test/kit/bubble"
	"pier/test/kit/harness"
)

// If the only voter loses its state, the cluster can be recovered from the copy on a non-voting cache node.
func TestClusterCanBeRecoveredFromACacheNode(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := harness.StartWithFlags(t, "", "", "--capacity=0 --voter=false")
		storing, cache := c.Nodes[0], c.Nodes[1]
		img := harness.NewImage("team/app", "1", 1000)
		c.Must(storing.Push(img))
		c.Must(cache.Cluster().ReadIndex(t.Context()))

		storing.Kill()
		cache.Kill()
		if s, err := repair.Recover(cache.Dir, repair.Accept{}); err != nil || !s.Cache || !s.NonVoter || s.Tags != 1 {
			t.Fatalf("Recover = %+v, %v, want a non-voting cache node with one tag", s, err)
		}

		if cache.TryStart() == nil {
			t.Fatal("the recovered cache node started alone, although it may neither vote nor store blobs")
		}

		c.Must(repair.Rejoin(storing.Dir))
		cache.Flags = ""
		cache.Start()
		c.WaitReady()

		storing.Start()
		c.WaitReady()
		c.Whole(img)
		c.Must(cache.Pull(img))
	})
}

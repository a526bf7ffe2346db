package promises

import (
	"testing"

	"pier/test/bubble"
	"pier/test/harness"
)

func TestNodesKnowEachOthersSettings(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := harness.StartWithFlags(t, "", "--zone=a", "--zone=b --capacity=5GiB", "--capacity=0 --voter=false")
		c.Must(c.Nodes[0].Cluster().ReadIndex(t.Context()))
		for _, n := range c.Nodes[0].Cluster().Nodes() {
			right := map[string]bool{
				"n1": n.Zone == "a" && n.Capacity > 1<<20 && !n.NonVoter && n.Votes && n.Up,
				"n2": n.Zone == "b" && n.Capacity == 5<<30 && !n.NonVoter && n.Votes && n.Up,
				"n3": n.Zone == "" && n.Capacity == 0 && n.NonVoter && n.Up,
			}
			if !right[n.Name] {
				t.Errorf("n1 knows %+v", n)
			}
		}
	})
}

package fsm

import (
	"path/filepath"
	"testing"
)

func TestDefaultCapacityIsRecordedAfterALargeChange(t *testing.T) {
	s := open(t, filepath.Join(t.TempDir(), "s"))
	for i, step := range []struct {
		capacity  int64
		isDefault bool
		want      int64
	}{
		{1000, true, 1000}, {1099, true, 1000}, {901, true, 1000}, {1100, true, 1100}, {990, true, 990},
		{991, false, 991}, {0, false, 0}, {5, true, 5},
	} {
		must(t, s, BootNode{
			ID: "n", Epoch: uint64(i + 1), Zone: "a", NonVoter: true, Capacity: step.capacity, DefaultCapacity: step.isDefault,
		})
		nodes, err := s.Nodes()
		if err != nil || nodes[0].Capacity != step.want || nodes[0].Zone != "a" || !nodes[0].NonVoter {
			t.Fatalf("nodes after %+v = %+v, %v; want a non-voter in zone a with capacity %d", step, nodes, err, step.want)
		}
	}
}

package outcome

import "testing"

func TestSplitUndoesWith(t *testing.T) {
	for work, want := range map[Work]string{Syncs: "", Syncs.With("docker hub"): "docker hub"} {
		if kind, service := work.Split(); kind != Syncs || service != want {
			t.Errorf("%q is split into %q and %q, want %q and %q", work, kind, service, Syncs, want)
		}
	}
}

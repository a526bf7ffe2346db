package fsm

import (
	"path/filepath"
	"slices"
	"testing"

	"github.com/opencontainers/go-digest"
)

func TestRemovalsAreListedOrReportedAsIncomplete(t *testing.T) {
	s := open(t, filepath.Join(t.TempDir(), "s"))
	want := []digest.Digest{blobDigest(1)}
	s.noteRemovals(10, []hash{hashOf(blobDigest(0))})
	s.noteRemovals(20, []hash{hashOf(want[0])})

	if got, _, complete := s.Removals(10); !complete || !slices.Equal(got, want) {
		t.Errorf("Removals = %v, complete: %v; want the complete list %v", got, complete, want)
	}

	s.noteRemovals(30, make([]hash, 2*maxRemovals))
	if _, _, complete := s.Removals(20); complete {
		t.Error("Removals reported a complete list after the list overflowed, want incomplete")
	}

	s.install(40)
	if _, _, complete := s.Removals(30); complete {
		t.Error("Removals reported a complete list for an index before an installed snapshot, want incomplete")
	}
}

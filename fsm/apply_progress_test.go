package fsm

import (
	"fmt"
	"path/filepath"
	"testing"

	"github.com/opencontainers/go-digest"

	"pier/internal/model"
)

// Uploads returns every upload after a log index in order, or reports that the list is incomplete.
func TestUploadsAreListedOrReportedAsIncomplete(t *testing.T) {
	s := open(t, filepath.Join(t.TempDir(), "s"))
	configure(s)
	must(t, s, LinkBlob{Repo: "a", Digest: blobDigest(0), Size: 1, Origin: "n1"})
	first := s.AppliedIndex()
	must(t, s, MountBlob{Repo: "b", From: "a", Digest: blobDigest(0)})
	if _, err := do(t, s, LinkBlob{Repo: "a", Digest: blobDigest(0), Size: 2}); err == nil {
		t.Fatal("linking a known blob with a different size succeeded, want an error")
	}
	must(t, s, LinkBlob{Repo: "a", Digest: blobDigest(1), Size: 1, Origin: "n2"})
	second := s.AppliedIndex()
	want := []model.Blob{
		{Digest: blobDigest(0), Size: 1, Origin: "n1", Since: first},
		{Digest: blobDigest(1), Size: 1, Origin: "n2", Since: second},
	}
	for after, want := range map[uint64][]model.Blob{0: want, first: want[1:], second: want[2:]} {
		got, last, complete := s.Uploads(after)
		if fmt.Sprint(got) != fmt.Sprint(want) || last != second || !complete {
			t.Errorf("Uploads(%d) = %v, %d, %v; want %v, %d, true", after, got, last, complete, want, second)
		}
	}

	many := make([]model.Blob, 2*maxUploads)
	for i := range many {
		many[i] = model.Blob{Digest: digest.Digest(fmt.Sprint(i)), Since: second + 1 + uint64(i)}
	}
	end := many[len(many)-1].Since
	s.advance(end, many)
	if _, _, complete := s.Uploads(second); complete {
		t.Error("the list of uploads is reported as complete after it has overflowed, want incomplete")
	}
	got, last, complete := s.Uploads(end - maxUploads)
	if len(got) != maxUploads || got[0].Since != end-maxUploads+1 || last != end || !complete {
		t.Errorf("got %d uploads up to entry %d, complete: %v; want all of the last %d up to entry %d",
			len(got), last, complete, maxUploads, end)
	}
	s.install(end + 1)
	if _, last, complete := s.Uploads(end); last != end+1 || complete {
		t.Errorf("uploads after a snapshot: last entry %d, complete: %v; want %d, false", last, complete, end+1)
	}
}

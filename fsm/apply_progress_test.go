package fsm

import (
	"fmt"
	"path/filepath"
	"testing"

	"github.com/opencontainers/go-digest"

	"pier/internal/model"
)

// Who follows uploads gets each of them, in order, or learns that some are unknown.
func TestUploads(t *testing.T) {
	s := open(t, filepath.Join(t.TempDir(), "s"))
	configure(s)
	must(t, s, LinkBlob{Repo: "a", Digest: blobDigest(0), Size: 1, Origin: "n1"})
	first := s.AppliedIndex()
	must(t, s, MountBlob{Repo: "b", From: "a", Digest: blobDigest(0)})
	if _, err := do(t, s, LinkBlob{Repo: "a", Digest: blobDigest(0), Size: 2}); err == nil {
		t.Fatal("a blob got another size")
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
			t.Errorf("after %d: %v up to %d, complete: %v", after, got, last, complete)
		}
	}

	many := make([]model.Blob, 2*maxUploads)
	for i := range many {
		many[i] = model.Blob{Digest: digest.Digest(fmt.Sprint(i)), Since: second + 1 + uint64(i)}
	}
	end := many[len(many)-1].Since
	s.advance(end, many)
	if _, _, complete := s.Uploads(second); complete {
		t.Error("all uploads were remembered")
	}
	got, last, complete := s.Uploads(end - maxUploads)
	if len(got) != maxUploads || got[0].Since != end-maxUploads+1 || last != end || !complete {
		t.Errorf("%d uploads up to %d, complete: %v", len(got), last, complete)
	}
	s.install(end + 1)
	if _, last, complete := s.Uploads(end); last != end+1 || complete {
		t.Errorf("after a snapshot: up to %d, complete: %v", last, complete)
	}
}

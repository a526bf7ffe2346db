package fsm

import (
	"errors"
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"github.com/opencontainers/go-digest"

	"pier/internal/oci"
	"pier/test/kit/tier"
)

// attachment returns a manifest that has a subject, no blobs, and an annotation of the given size.
func attachment(i, size int) PutManifest {
	body := fmt.Appendf(nil, `{"schemaVersion":2,"manifests":[],"subject":{"digest":%q},"annotations":{"n":"%d","x":%q}}`,
		blobDigest(0), i, strings.Repeat("x", size))
	return PutManifest{Repo: "team/app", Digest: digest.FromBytes(body), MediaType: oci.TypeOCIIndex, Body: body}
}

// Storing a tiny manifest must not rewrite the large ones next to it, or a batch of pushes would take gigabytes of
// memory.
func TestStoringATinyManifestDoesNotRewriteLargeOnes(t *testing.T) {
	tier.Full(t)

	t.Parallel()

	s := open(t, filepath.Join(t.TempDir(), "s"))
	written := func() int64 {
		stats := s.db.Stats()
		return stats.TxStats.GetPageAlloc()
	}
	push := func(from, n, size int) {
		t.Helper()
		for i := range n {
			if _, err := do(t, s, attachment(from+i, size)); err != nil {
				t.Fatal(err)
			}
		}
	}

	count := 40
	push(0, count, 1<<20)
	before := written()
	push(count, count, 1)
	if each := (written() - before) / int64(count); each > 256<<10 {
		t.Errorf("a tiny manifest writes %d KiB, want at most 256", each>>10)
	}

	checkConsistent(t, s)
}

// A large manifest survives a restore and a restart, and leaves no keys behind once it is collected.
func TestLargeManifestIsStoredAndRemovedCompletely(t *testing.T) {
	t.Parallel()

	path := filepath.Join(t.TempDir(), "s")
	s := open(t, path)
	large := attachment(1, 100<<10)
	for _, c := range []Command{
		large, large,
		DeleteManifest{Repo: large.Repo, Digest: large.Digest},
		RestoreManifest{Repo: large.Repo, Digest: large.Digest},
	} {
		if _, err := do(t, s, c); err != nil {
			t.Fatalf("%T was refused: %v", c, err)
		}
		checkConsistent(t, s)
	}

	if err := s.Close(); err != nil {
		t.Fatal(err)
	}

	s = open(t, path)
	if _, err := s.ManifestBody("other", large.Digest); !errors.Is(err, ErrManifestUnknown) {
		t.Errorf("reading the manifest from another repository = %v, want ErrManifestUnknown", err)
	}
	if m, err := s.Manifest(large.Repo, large.Digest); err != nil || string(m.Body) != string(large.Body) {
		t.Errorf("the manifest has %d bytes, %v; want %d", len(m.Body), err, len(large.Body))
	}

	if err := s.RepairManifest(large.Digest, large.Body); err != nil {
		t.Error(err)
	}

	if _, err := do(t, s, DeleteManifest{Repo: large.Repo, Digest: large.Digest}); err != nil {
		t.Fatal(err)
	}
	for hour := range uint32(1000) {
		if _, err := do(t, s, firstBatch(Sweep{Hour: hour + 1})); err != nil {
			t.Fatal(err)
		}
	}

	checkConsistent(t, s)
	for k := range content(t, s) {
		if strings.HasPrefix(k, string(tableBodies)) || strings.HasPrefix(k, string(tableLarge)) {
			t.Errorf("the key %q remains after the manifest was collected", k)
		}
	}
}

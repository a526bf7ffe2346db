package fsm

import (
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/opencontainers/go-digest"

	"pier/internal/oci"
)

// referrers lists the referrers of a subject in repository a.
func referrers(t *testing.T, s *Machine, subject digest.Digest, artifactType string) []oci.Descriptor {
	t.Helper()
	var out []oci.Descriptor
	err := s.Referrers("a", subject, ReferrerQuery{ArtifactType: artifactType}, func(d oci.Descriptor) bool {
		out = append(out, d)
		return true
	})
	if err != nil {
		t.Fatal(err)
	}
	return out
}

// Moving a fallback tag must cost no more than moving any other tag, so its index is read only when referrers are
// listed. If each entry got a record, one client could block all writes.
func TestFallbackTagWritesNoReferrers(t *testing.T) {
	s := open(t, filepath.Join(t.TempDir(), "s"))
	must(t, s, LinkBlob{Repo: "a", Digest: blobDigest(0), Size: 1})
	var entries []string
	for i := range 20 {
		m := image("a", slices.Repeat([]digest.Digest{blobDigest(0)}, i+1), "")
		must(t, s, m)
		entries = append(entries, fmt.Sprintf(`{"mediaType":%q,"digest":%q,"size":3}`, oci.TypeOCIManifest, m.Digest))
	}

	index := []byte(`{"schemaVersion":2,"manifests":[` + strings.Join(entries, ",") + `]}`)
	for i := range 10 {
		tag := oci.Tag("sha256-" + blobDigest(i).Encoded())
		must(t, s, PutManifest{Repo: "a", Digest: digest.FromBytes(index), MediaType: oci.TypeOCIIndex, Body: index,
			Tags: []oci.Tag{tag}})
	}

	for k := range content(t, s) {
		if strings.HasPrefix(k, string(tableReferrers)) {
			t.Errorf("pushing a fallback tag wrote the referrer record %q, want none", k)
		}
	}
	if got := referrers(t, s, blobDigest(3), ""); len(got) != 20 {
		t.Errorf("got %d referrers, want 20", len(got))
	}
}

// A brief listing is meant for display, so it leaves out large annotations.
func TestBriefReferrersOmitLargeAnnotations(t *testing.T) {
	s := open(t, filepath.Join(t.TempDir(), "s"))
	must(t, s, LinkBlob{Repo: "a", Digest: blobDigest(0), Size: 1})
	for n, want := range map[int]int{10: 1, briefSize: 0} {
		body := fmt.Appendf(nil, `{"artifactType":"a/b","subject":{"digest":%q},"annotations":{"x":%q}}`,
			blobDigest(n), strings.Repeat("x", n))
		must(t, s, PutManifest{Repo: "a", Digest: digest.FromBytes(body), MediaType: "x/y", Body: body})
		listed := 0
		err := s.Referrers("a", blobDigest(n), ReferrerQuery{Brief: true}, func(d oci.Descriptor) bool {
			listed++
			if len(d.Annotations) != want || d.ArtifactType != "a/b" || d.MediaType != "x/y" || d.Size != int64(len(body)) {
				t.Errorf("referrer with a %d-byte annotation: %d annotations, types %s and %s, size %d; want %d, a/b and x/y, %d",
					n, len(d.Annotations), d.ArtifactType, d.MediaType, d.Size, want, len(body))
			}
			return true
		})
		if err != nil {
			t.Fatal(err)
		}
		if listed != 1 {
			t.Errorf("got %d referrers with a %d-byte annotation, want 1", listed, n)
		}
	}
}

// Garbage collection must keep a signature whose image is in another repository, because clients can store signatures
// separately.
func TestSignatureInAnotherRepositoryStays(t *testing.T) {
	t.Parallel()
	s := open(t, filepath.Join(t.TempDir(), "s"))
	img := push(t, s, "app", []int{0}, "", "latest")
	signature := push(t, s, "signatures", []int{1}, img)
	passHours(t, s, 3*defaultUndo)
	if _, err := s.StatManifest("signatures", signature); err != nil {
		t.Error(err)
	}
	checkConsistent(t, s)
}

// If an index lists an image and its attestation, as BuildKit's indexes do, neither can be deleted, because clients
// could no longer pull the index.
func TestListedReferrerCantBeDeleted(t *testing.T) {
	s := open(t, filepath.Join(t.TempDir(), "s"))
	img := push(t, s, "a", []int{0}, "")
	attestation := push(t, s, "a", []int{1}, img)
	for i := range 20 { // older indexes of a fallback tag, which don't prevent the deletion
		list := fmt.Appendf(nil, `{"schemaVersion":2,"manifests":[{"digest":%q,"size":1}],"annotations":{"n":"%d"}}`,
			attestation, i)
		must(t, s, PutManifest{Repo: "a", Digest: digest.FromBytes(list), MediaType: oci.TypeOCIIndex, Body: list})
	}
	index := fmt.Appendf(nil, `{"schemaVersion":2,"manifests":[{"digest":%q,"size":1},{"digest":%q,"size":1}]}`,
		img, attestation)
	must(t, s,
		PutManifest{Repo: "a", Digest: digest.FromBytes(index), MediaType: oci.TypeOCIIndex, Body: index,
			Tags: []oci.Tag{"1"}})
	for _, d := range []digest.Digest{img, attestation} {
		if _, err := do(t, s, DeleteManifest{Repo: "a", Digest: d}); !errors.As(err, new(*ReferencedError)) {
			t.Errorf("deleting the listed manifest %s = %v, want a ReferencedError", d, err)
		}
	}
}

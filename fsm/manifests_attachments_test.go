package fsm

import (
	"testing"

	"github.com/opencontainers/go-digest"
)

func TestUploadedBlobNeverCountsAsFromUpstream(t *testing.T) {
	s := openForSweeps(t)
	must(t, s, PutDocument{Document: Document{Kind: KindUpstream, Name: "hub", Body: []byte("{}")}})

	theirs := LinkBlob{Repo: "hub/app", Digest: blobDigest(1), Size: 1, Origin: "n1"}
	ours := LinkBlob{Repo: "hub/app", Digest: blobDigest(2), Size: 1, Origin: "n1"}
	wantDelivered := func(what string, blob LinkBlob, want bool) {
		t.Helper()
		if got, err := s.HasFromUpstream("hub", "hub", blob.Digest); got != want || err != nil {
			t.Errorf("HasFromUpstream for %s = %v, %v; want %v", what, got, err, want)
		}
	}

	must(t, s, CopyBlob{Upstream: "hub", Link: theirs})
	must(t, s, LinkAttachmentBlob{Link: theirs})
	wantDelivered("an upload of the upstream's blob", theirs, true)

	must(t, s, LinkAttachmentBlob{Link: ours})
	wantDelivered("an unreferenced upload", ours, false)

	claimed := []digest.Digest{ours.Digest}
	must(t, s, CopyManifest{Upstream: "hub", Put: image("hub/app", claimed, "", "1")})
	wantDelivered("an upload that the upstream names", ours, false)

	must(t, s, EvictBlobs{Upstream: "hub", Repo: "hub/app", Digests: claimed})
	must(t, s, CopyBlob{Upstream: "hub", Link: ours})
	wantDelivered("a former upload that the upstream has sent", ours, true)
}

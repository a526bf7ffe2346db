package oci

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"github.com/opencontainers/go-digest"
)

// The results of ParseManifest are replicated state, so all nodes must get the same ones, whatever version of Go built
// them. testdata/manifests.txt has manifests as clients push them, and odd ones. Each takes four lines: name, media
// type, body, result. To add a manifest, leave out its result, and copy that from the test's failure.
func TestParsingStaysTheSame(t *testing.T) {
	path := filepath.Join("testdata", "manifests.txt")
	data, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}

	entries := strings.SplitSeq(strings.TrimSpace(string(data)), "\n\n")
	for entry := range entries {
		lines := append(strings.Split(entry, "\n"), "")[:4]
		mediaType, typeErr := strconv.Unquote(lines[1])
		body, bodyErr := strconv.Unquote(lines[2])
		if typeErr != nil || bodyErr != nil {
			t.Fatalf("%s: can't unquote the media type (%v) or the body (%v)", lines[0], typeErr, bodyErr)
		}

		result := "invalid"
		if p, err := ParseManifest(mediaType, []byte(body)); err == nil {
			result = fmt.Sprintf("type %q, blobs %q, manifests %q, others %q, needs %q, subject %q, artifact type %q, "+
				"annotations %q", p.MediaType, digestsOf(p.Blobs), digestsOf(p.Manifests), digestsOf(p.Others), p.Needs, p.Subject,
				p.ArtifactType, p.Annotations)
		} else if !errors.Is(err, ErrManifestInvalid) {
			t.Errorf("%s: ParseManifest = %v, want ErrManifestInvalid, because the error becomes replicated state",
				lines[0], err)
		}
		if result != lines[3] {
			t.Errorf("%s: ParseManifest = %s\nwant the recorded result %s", lines[0], result, lines[3])
		}
	}
}

// digestsOf returns the digests of the descriptors.
func digestsOf(list []Descriptor) []digest.Digest {
	out := make([]digest.Digest, 0, len(list))
	for _, d := range list {
		out = append(out, d.Digest)
	}
	return out
}

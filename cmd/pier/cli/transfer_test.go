package cli

import (
	"slices"
	"strings"
	"testing"

	"pier/internal/oci"
	"pier/internal/textfile"
)

// FuzzParseDigests checks that every accepted entry names an image by its digest, and is accepted again by itself.
func FuzzParseDigests(f *testing.F) {
	f.Add("# pinned\nteam/app:1@sha256:" + strings.Repeat("a", 64) + " # the previous release\n")
	unchanged := func(reference string) (string, error) { return reference, nil }

	f.Fuzz(func(t *testing.T, text string) {
		references, err := parseDigests(textfile.File{Name: "digests", Text: text}, unchanged)
		if err != nil {
			return
		}

		for _, reference := range references {
			if _, err := oci.ParseDigest(oci.SplitReference(reference).Digest); err != nil {
				t.Errorf("%q was accepted, want only references with a digest", reference)
			}
		}

		again, err := parseDigests(textfile.File{Text: strings.Join(references, "\n")}, unchanged)
		if err != nil || !slices.Equal(again, references) {
			t.Errorf("%q was read back as %q, %v, want the same references", references, again, err)
		}
	})
}

package registry

import (
	"net/http"
	"path/filepath"
	"testing"

	"pier/api/apierr"
)

// FuzzRanges checks that a Content-Range header gives a valid range or a 400.
func FuzzRanges(f *testing.F) {
	corpus, err := filepath.Glob("testdata/fuzz/FuzzRanges/*")
	if err != nil || len(corpus) == 0 {
		f.Fatalf("found no fuzz corpus files (error: %v), want at least one", err)
	}
	f.Fuzz(func(t *testing.T, header string, _ int64) {
		r := &http.Request{Header: http.Header{"Content-Range": {header}}, ContentLength: -1}
		at, length, err := parseChunk(r)
		switch {
		case err != nil:
			if apierr.From(err).Status != http.StatusBadRequest {
				t.Fatalf("parseChunk with Content-Range %q = %v, want a 400", header, err)
			}
		case header != "" && (at < 0 || length < 1 || at+length < at):
			t.Fatalf("parseChunk with Content-Range %q = %d bytes at offset %d, want a valid, non-empty range",
				header, length, at)
		}
	})
}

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
		f.Fatalf("the corpus is empty (%v)", err)
	}
	f.Fuzz(func(t *testing.T, header string, _ int64) {
		r := &http.Request{Header: http.Header{"Content-Range": {header}}, ContentLength: -1}
		at, length, err := parseChunk(r)
		switch {
		case err != nil:
			if apierr.From(err).Status != http.StatusBadRequest {
				t.Fatalf("%q: %v", header, err)
			}
		case header != "" && (at < 0 || length < 1 || at+length < at):
			t.Fatalf("%q is %d bytes at %d", header, length, at)
		}
	})
}

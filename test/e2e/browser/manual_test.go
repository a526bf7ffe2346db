//go:build e2e

package browser

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os/exec"
	"strings"
	"testing"

	"pier/test/kit/wait"
)

// A search of the manual's site for a standard term lists the page about that term first.
func TestManualSearchListsTheRelevantPageFirst(t *testing.T) {
	site := serveManual(t)
	b := openBrowser(t)

	for term, want := range map[string]string{
		"retention":          "/guides/retention/",
		"garbage collection": "/concepts/garbage-collection/",
		"migrate":            "/guides/migrate-from-",
		"pull-through":       "/guides/pull-through-cache/",
		"high availability":  "/concepts/replication/",
	} {
		b.visit(site + "/?q=" + url.QueryEscape(term))

		wait.Until(t, waitTimeout, "the search for "+term+" finds "+want, func() error {
			first := evaluate[string](b, `document.querySelector(".md-search-result__link")?.pathname ?? ""`)
			if !strings.HasPrefix(first, want) {
				return fmt.Errorf("the first search result is %q, want the page about the search term", first)
			}
			return nil
		})
	}
}

// serveManual builds the manual's site, serves it until the test ends, and returns its URL.
func serveManual(t *testing.T) string {
	dir := t.TempDir()

	build := exec.CommandContext(t.Context(), "mkdocs", "build", "--strict", "--site-dir", dir)
	build.Dir = "../../.."
	if output, err := build.CombinedOutput(); err != nil {
		t.Fatalf("building the manual's site failed: %v\n%s", err, output)
	}

	server := httptest.NewServer(http.FileServer(http.Dir(dir)))
	t.Cleanup(server.Close)

	return server.URL
}

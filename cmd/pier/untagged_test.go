package main

import (
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"pier/api/client"
)

func TestImageListSaysThatAnOlderNodeOmitsUntaggedImages(t *testing.T) {
	t.Setenv("XDG_CONFIG_HOME", t.TempDir())
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path != client.Prefix+client.ListTags.Path {
			http.NotFound(w, r)
			return
		}
		_, _ = io.WriteString(w, `{"tags":[{"name":"stable"}]}`)
	}))
	defer server.Close()

	var out, warned strings.Builder
	code := run(t.Context(), []string{"image", "ls", "app", "--all", "--server", server.URL}, &out, &warned)
	if code != 0 || !strings.Contains(out.String(), "stable") || !strings.Contains(warned.String(), "too old") {
		t.Errorf("pier image ls --all exited with %d, printed %q and warned %q; want 0, the tag and a warning",
			code, out.String(), warned.String())
	}
}

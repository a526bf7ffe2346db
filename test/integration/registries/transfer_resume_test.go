package registries

import (
	"maps"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"pier/test/kit/harness"
	"pier/test/kit/upstream"
)

// breakDownloads returns a fault that cuts off each blob response after the given number of bytes.
func breakDownloads(limit int) upstream.Fault {
	return func(w http.ResponseWriter, r *http.Request, next http.Handler) {
		if !strings.Contains(r.URL.Path, "/blobs/") {
			next.ServeHTTP(w, r)
			return
		}

		whole := httptest.NewRecorder()
		next.ServeHTTP(whole, r)

		maps.Copy(w.Header(), whole.Header())
		w.WriteHeader(whole.Code)
		_, _ = w.Write(whole.Body.Next(limit))
	}
}

// An import must resume a blob download that was cut off. The test runs on the real clock, because the client's check
// for internal addresses needs real sockets.
func TestImportResumesABrokenDownload(t *testing.T) {
	s := importSite{harness.StartWith(t, 1, harness.Options{Loopback: true})}
	img := harness.NewImage("app", "1", 100_000)

	source := &upstream.Registry{}
	source.Put(img.Repo, img.Tag, img.Manifest, img.Blobs)
	source.Fail(breakDownloads(7000))
	server := httptest.NewServer(source)
	defer server.Close()

	s.runImport(server.URL, selecting("", "app"))
	s.Must(s.Nodes[0].Pull(img))
}

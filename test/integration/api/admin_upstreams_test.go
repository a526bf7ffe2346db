package api

import (
	"fmt"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"pier/api/apierr"
	"pier/api/client"
	"pier/test/kit/apitest"
	"pier/test/kit/bubble"
)

// withUpstream returns a registry with an upstream named hub, which serves one manifest. Storing a nonzero HTTP status
// in status makes the upstream return it for manifests and, except for 429, for /v2/.
func withUpstream(t *testing.T) (f *apitest.Fixture, name string, status *atomic.Int64) {
	f, status = apitest.WithAccess(t, 1, nil), new(atomic.Int64)
	f.User("root", "admin:**")
	name = f.Serve(&http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if code := int(status.Load()); code != 0 && (code != 429 || r.URL.Path != "/v2/") {
			w.WriteHeader(code)
			return
		}
		w.Header().Set("RateLimit-Remaining", "76;w=21600")
		w.Header().Set("Content-Type", "application/vnd.oci.image.index.v1+json")
		w.Header().Set("Docker-Content-Digest", apitest.DigestOf(apitest.EmptyIndex()))
		_, _ = w.Write(apitest.EmptyIndex())
	})}, f.Listen()).Address()
	f.AddUpstream("http://"+name, client.UpstreamSettings{"as": "hub"})
	return f, name, status
}

func TestMetricsAndDoctorReportUpstreamHealth(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f, name, status := withUpstream(t)
		want := func(level string, metrics ...string) {
			t.Helper()
			if got := f.Doctor()["node-0 upstream "+name]; got != level {
				t.Errorf("the doctor reports the level %q for the upstream, want %s", got, level)
			}
			page := string(f.Do("GET", "/metrics", nil, f.As("root")).Content)
			for _, m := range metrics {
				line := "\npier_upstream_" + strings.Replace(m, " ", `{upstream="`+name+`"} `, 1) + "\n"
				if !strings.Contains(page, line) {
					t.Errorf("the metrics lack %s", line)
				}
			}
		}
		for range 3 {
			f.Want(f.Do("GET", "/v2/hub/app/manifests/1", nil, f.As("root")), 200, "")
		}
		hitBytes := fmt.Sprint("hit_bytes_total ", 2*len(apitest.EmptyIndex()))
		want(client.LevelOK, "hits_total 2", "misses_total 1", hitBytes, "remaining_pulls 76", "up 1")

		status.Store(429) // The upstream still passes the health check on /v2/.
		f.Want(f.Do("GET", "/v2/hub/app/manifests/2", nil, f.As("root")), 503, apierr.Unavailable)
		want(client.LevelWarning, "up 1", "failing_repositories 1")
		time.Sleep(time.Hour)
		want(client.LevelOK)
		status.Store(500)
		want(client.LevelWarning)

		f.Want(f.Do("GET", "/v2/hub/app/manifests/1", nil, f.As("root")), 200, "")
		want(client.LevelWarning, "up 0", "failing_repositories 0", "fallbacks_total 1")
	})
}

// A tag in a mirrored repository can't be rolled back, because the upstream would move it again.
func TestMirroredRepositoriesRefuseRollbacks(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f, _, _ := withUpstream(t)
		f.Want(f.Do("GET", "/v2/hub/app/manifests/1", nil, f.As("root")), 200, "")
		f.Want(f.Admin("/tag/set?repository=hub/app", client.SetTagsRequest{
			Repository: "hub/app", Digest: apitest.DigestOf(apitest.EmptyIndex()), Tags: []string{"1"}, Replace: true,
		}), 405, apierr.Unsupported)
	})
}

package registries

import (
	"context"
	"net/http"
	"net/http/httptest"
	"strconv"
	"strings"
	"testing"
	"time"

	"pier/api/client"
	"pier/images/mirror"
	"pier/test/kit/bubble"
	"pier/test/kit/harness"
	"pier/test/kit/upstream"
)

func TestLayersThatAnUpstreamCutsOffFailWithoutAnOutage(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		const layerSize = 300_000

		s := start(t, 1, nil)
		x := s.Nodes[0]
		s.hub.Fail(upstream.Only(func(w http.ResponseWriter, r *http.Request, next http.Handler) {
			whole := httptest.NewRecorder()
			next.ServeHTTP(whole, r)

			w.Header().Set("Content-Length", strconv.Itoa(whole.Body.Len()))
			_, _ = w.Write(whole.Body.Next(layerSize / 2))
			time.Sleep(time.Second)
		}, "/blobs/"))

		for i := range 3 {
			img := harness.NewImage("hub/team/app", strconv.Itoa(i), layerSize)
			s.hub.Put("team/app", img.Tag, img.Manifest, img.Blobs)

			time.Sleep(time.Minute)
			if x.Pull(img) == nil {
				t.Fatal("the pull of half a layer succeeded, want an error")
			}
		}

		status, err := client.GetStatus.Do(t.Context(), x.Control(), client.None{})
		s.Must(err)
		if status.Outage || len(status.Findings) != 1 || status.Findings[0].Check != "upstream "+hubName {
			t.Errorf("findings = %+v and outage = %t, want only a problem with the upstream", status.Findings, status.Outage)
		}

		_, metrics, err := x.Do(http.MethodGet, "/metrics", nil)
		s.Must(err)
		for _, want := range []string{`requests_total{result="failed"} 3`, "pier_registry_upstream_failures_total 3"} {
			if !strings.Contains(string(metrics), want) {
				t.Errorf("the metrics lack %q", want)
			}
		}
	})
}

func TestClientThatHangsUpCountsOnlyAfterALongWait(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		s := start(t, 1, func(u *mirror.Upstream) { u.Timeout = 30 * time.Second })
		x := s.Nodes[0]
		s.hub.Fail(upstream.Only(func(w http.ResponseWriter, r *http.Request, next http.Handler) {
			<-time.After(29 * time.Second)
			next.ServeHTTP(w, r)
		}, "/manifests/"))

		for wantFindings, timeout := range []time.Duration{5 * time.Second, 27 * time.Second} {
			for range 3 {
				ctx, cancel := context.WithTimeout(t.Context(), timeout)
				path := "/v2/hub/team/app/manifests/" + time.Now().Format("150405")
				request, err := http.NewRequestWithContext(ctx, http.MethodGet, x.URL()+path, nil)
				s.Must(err)

				if response, err := x.HTTP.Do(request); err == nil {
					_ = response.Body.Close()
					t.Fatalf("the pull got status %d, want no response", response.StatusCode)
				}
				cancel()
				time.Sleep(time.Minute)
			}

			status, err := client.GetStatus.Do(t.Context(), x.Control(), client.None{})
			s.Must(err)
			if status.Outage || len(status.Findings) != wantFindings {
				t.Errorf("findings with a timeout of %s = %+v, want %d and no outage", timeout, status.Findings, wantFindings)
			}
		}
	})
}

func TestCachedImagesDoNotHideAFailingUpstream(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		s := start(t, 1, nil)
		x := s.Nodes[0]

		cached := harness.NewImage("hub/team/base", "1", 100, 100, 100)
		s.hub.Put("team/base", cached.Tag, cached.Manifest, cached.Blobs)
		s.Must(x.Pull(cached))
		s.hub.Fail(upstream.Only(upstream.Status(http.StatusTooManyRequests), "/team/app/"))

		for i := range 4 {
			time.Sleep(time.Minute)
			_ = x.Pull(harness.NewImage("hub/team/app", strconv.Itoa(i)))
			s.Must(x.Pull(cached))
		}

		status, err := client.GetStatus.Do(t.Context(), x.Control(), client.None{})
		s.Must(err)
		if len(status.Findings) != 1 || !strings.Contains(status.Findings[0].Message, "429") {
			t.Errorf("findings = %+v, want the upstream's rate limit", status.Findings)
		}
	})
}

package mirror_test

import (
	"net/http"
	"net/http/httptest"
	"strconv"
	"strings"
	"testing"
	"time"

	"pier/api/client"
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

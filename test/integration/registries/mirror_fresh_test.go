package registries

import (
	"net/http"
	"net/http/httptest"
	"strconv"
	"sync"
	"testing"
	"time"

	"pier/test/kit/bubble"
	"pier/test/kit/harness"
	"pier/test/kit/upstream"
)

// wantServed checks that a node resolves an image's tag to that image. It may be called from any goroutine.
func wantServed(t *testing.T, x *harness.Node, img harness.Image) {
	_, resp, err := x.Want(http.StatusOK, http.MethodHead, tagPath(img), nil)
	if err != nil {
		t.Errorf("%s can't resolve the tag: %v", x.Name, err)
		return
	}
	if served := resp.Header.Get("Docker-Content-Digest"); served != img.Digest.String() {
		t.Errorf("%s serves %s with the warning %q, want %s", x.Name, served, resp.Header.Get("Warning"), img.Digest)
	}
}

// delayResponses returns a fault that computes each response at once, and delivers it late.
func delayResponses(delay time.Duration) upstream.Fault {
	return func(w http.ResponseWriter, r *http.Request, next http.Handler) {
		response := httptest.NewRecorder()
		next.ServeHTTP(response, r)
		time.Sleep(delay)

		for name, values := range response.Header() {
			w.Header()[name] = values
		}
		w.WriteHeader(response.Code)
		_, _ = w.Write(response.Body.Bytes())
	}
}

func TestEveryPullSeesTheUpstreamsCurrentTag(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		s := start(t, 3, nil)

		for _, x := range s.Nodes {
			_, _, err := x.Want(http.StatusNotFound, http.MethodGet, "/v2/hub/app/manifests/"+x.Name, nil)
			s.Must(err)

			s.Must(x.Pull(s.publish("app", x.Name, 100)))
			s.Must(x.Pull(s.publish("app", "latest", 100)))
			s.publish("app", "listed-"+x.Name, 100)
			s.get("/v2/hub/app/tags/list", http.StatusOK, "listed-"+x.Name)
		}
	})
}

func TestPullIsNotAnsweredByAnEarlierRequest(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		s := start(t, 3, nil)
		old := s.publish("app", "latest", 100)
		s.Must(s.Nodes[0].Pull(old))
		s.hub.Fail(upstream.Only(delayResponses(time.Second), "HEAD", "/latest"))

		var pulls sync.WaitGroup
		for _, x := range s.Nodes {
			pulls.Go(func() { _, _, _ = x.Do(http.MethodHead, tagPath(old), nil) })
		}

		time.Sleep(500 * time.Millisecond)
		next := s.publish("app", "latest", 100)
		for _, x := range s.Nodes {
			pulls.Go(func() { wantServed(t, x, next) })
		}
		pulls.Wait()
	})
}

func TestTwoHundredPullsShareAFewRequests(t *testing.T) {
	for name, tc := range map[string]struct{ latency, apart time.Duration }{
		"at the same instant":      {100 * time.Millisecond, 0},
		"within a second":          {100 * time.Millisecond, 5 * time.Millisecond},
		"from an instant upstream": {0, 5 * time.Millisecond},
	} {
		bubble.Run(t, name, func(t *testing.T) {
			s := start(t, 3, withAccount)
			accounts := s.guardHub()
			img := s.publish("app", "latest", 100)
			s.Must(s.Nodes[0].Pull(img))
			time.Sleep(5 * time.Second)

			s.hub.Fail(func(w http.ResponseWriter, r *http.Request, next http.Handler) {
				time.Sleep(tc.latency)
				accounts.Guard(w, r, next)
			})
			asked := s.hub.Count()
			written := s.Leader().State().AppliedIndex()

			var pulls sync.WaitGroup
			for i := range 200 {
				pulls.Go(func() {
					if err := s.Nodes[i%len(s.Nodes)].Pull(img); err != nil {
						t.Errorf("pull %d has failed: %v", i, err)
					}
				})
				time.Sleep(tc.apart)
			}
			pulls.Wait()

			if n := s.hub.Count() - asked; n < 1 || n > 5 {
				t.Errorf("200 pulls caused %d requests to the upstream, want 1 to 5", n)
			}

			// Each node may report the time of the pulls.
			if n := s.Leader().State().AppliedIndex() - written; n > uint64(len(s.Nodes)) {
				t.Errorf("200 pulls of an unchanged tag caused %d log entries, want at most one for each node", n)
			}
		})
	}
}

func TestOnlyTheFirstPullsWaitForAHangingUpstream(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		s := start(t, 3, nil)

		var cached []harness.Image
		for i := range 6 {
			cached = append(cached, s.publish("app"+strconv.Itoa(i), "1", 100))
			s.Must(s.Nodes[0].Pull(cached[i]))
		}
		s.hub.Fail(upstream.Silence)

		// The pulls span several of the requests' own timeouts and backoffs. Times are measured on the fake clock.
		var waited []int
		for i := range 120 {
			began := time.Now()
			wantServed(t, s.Nodes[i/len(cached)%len(s.Nodes)], cached[i%len(cached)])
			if time.Since(began) > 500*time.Millisecond {
				waited = append(waited, i)
			}
			time.Sleep(time.Second)
		}

		if len(waited) == 0 || len(waited) > len(s.Nodes) || waited[len(waited)-1] >= len(cached) {
			t.Errorf("the pulls %v have waited, want only the first one that each node resolves", waited)
		}

		s.hub.Fail(nil)
		time.Sleep(90 * time.Second)
		wantServed(t, s.Nodes[0], s.publish("app0", "1", 100))
	})
}

func TestSlowRepositoryDoesNotMakeOthersStale(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		s := start(t, 1, nil)
		x := s.Nodes[0]
		slow, other := s.publish("slow", "1", 100), s.publish("other", "1", 100)
		s.Must(x.Pull(slow))
		s.Must(x.Pull(other))

		s.hub.Fail(func(w http.ResponseWriter, r *http.Request, next http.Handler) {
			rest := func(w http.ResponseWriter, r *http.Request) {
				upstream.Only(delayResponses(500*time.Millisecond), "HEAD", "/other/manifests/1")(w, r, next)
			}
			upstream.Only(delayResponses(5*time.Second), "/slow/")(w, r, http.HandlerFunc(rest))
		})
		wantServed(t, x, slow)
		wantServed(t, x, other)

		for range 3 {
			time.Sleep(10 * time.Second)
			wantServed(t, x, slow)
			wantServed(t, x, s.publish("other", "1", 100))
		}
	})
}

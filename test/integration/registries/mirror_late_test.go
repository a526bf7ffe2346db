package registries

import (
	"maps"
	"net/http"
	"net/http/httptest"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"pier/images/mirror"
	"pier/test/kit/bubble"
	"pier/test/kit/harness"
	"pier/test/kit/upstream"
)

// delayOnce returns a fault that chooses its first response at once, but sends it only after calling wait. It passes
// all other requests on to the upstream, unless isDown is set.
func delayOnce(wait func(), isDown *atomic.Bool) upstream.Fault {
	var hasDelayed atomic.Bool

	return func(w http.ResponseWriter, r *http.Request, next http.Handler) {
		response := httptest.NewRecorder()
		next.ServeHTTP(response, r)

		if !hasDelayed.Swap(true) {
			wait()
		} else if isDown.Load() {
			response.Code = http.StatusServiceUnavailable
		}

		maps.Copy(w.Header(), response.Header())
		w.WriteHeader(response.Code)
		_, _ = w.Write(response.Body.Bytes())
	}
}

func TestSlowResponseDoesNotMoveATagBack(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		s := start(t, 1, copyAll)
		old := s.publish("app", "1", 1000)
		s.sync()

		var isDown atomic.Bool
		release := make(chan struct{})
		s.hub.Fail(upstream.Only(delayOnce(func() { <-release }, &isDown), "/manifests/1"))
		s.get(tagPath(old), http.StatusOK, string(old.Manifest))

		next := s.publish("app", "1", 1000)
		s.sync()
		s.get(tagPath(next), http.StatusOK, string(next.Manifest))

		isDown.Store(true)
		close(release)
		time.Sleep(time.Second)
		if current, err := s.Nodes[0].State().ResolveTag("hub/app", "1"); current != next.Digest {
			t.Errorf("after the slow response, the tag points at %s (error: %v), want %s", current, err, next.Digest)
		}
	})
}

func TestPullDoesNotJoinALookupFromBeforeTheTagMoved(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		s := start(t, 1, copyAll)
		s.sync()
		old := s.publish("app", "1", 1000)

		// The tag isn't cached, so this pull waits for as long as the upstream takes.
		s.hub.Fail(upstream.Only(delayOnce(func() { time.Sleep(8 * time.Second) }, new(atomic.Bool)), "/manifests/1"))
		pulled := make(chan error, 1)
		go func() { pulled <- s.Nodes[0].Pull(old) }()
		time.Sleep(time.Second)

		next := s.publish("app", "1", 1000)
		s.sync()
		s.get(tagPath(next), http.StatusOK, string(next.Manifest))
		<-pulled // That pull overlaps with the move, so it may get either image.
	})
}

func TestSlowResponseIsFreshOnlyFromItsRequest(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		s := start(t, 1, func(u *mirror.Upstream) { u.Fresh = 5 * time.Second })
		old := s.publish("app", "1", 1000)

		s.hub.Fail(upstream.Only(delayOnce(func() { time.Sleep(8 * time.Second) }, new(atomic.Bool)), "/manifests/1"))
		s.get(tagPath(old), http.StatusOK, string(old.Manifest))

		next := s.publish("app", "1", 1000)
		s.get(tagPath(next), http.StatusOK, string(next.Manifest))
	})
}

func TestDeposedLeaderEvictsNothingUnderOutdatedSettings(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		s := withHub(harness.Start(t, 3), nil)
		img := s.cacheImages(1, 10_000)[0]

		// An eviction asks the upstream for each layer before it unlinks them.
		asked, release := make(chan struct{}), make(chan struct{})
		noteRequest := sync.OnceFunc(func() { close(asked) })
		s.hub.Fail(upstream.Only(func(w http.ResponseWriter, r *http.Request, next http.Handler) {
			noteRequest()
			<-release
			next.ServeHTTP(w, r)
		}, "HEAD", "/blobs/"))
		s.setUpstream(func(u *mirror.Upstream) { u.Limit = 5000 })
		<-asked

		old, other := s.Leader(), s.Follower()
		for _, x := range s.Nodes {
			if x != old {
				s.Net.Cut(old.Name, x.Name)
			}
		}

		u, _ := other.Mirror().Upstreams().Named(hubName)
		u.Allow = []string{"other"}
		s.Must(other.Mirror().Put(t.Context(), admin(), u))

		close(release)
		time.Sleep(100 * time.Millisecond)
		s.Net.Heal()

		time.Sleep(15 * time.Second)
		if !s.hasWholeImage(img) {
			t.Error("the image was evicted under outdated settings, want it kept")
		}
	})
}

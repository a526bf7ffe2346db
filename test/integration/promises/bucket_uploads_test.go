package promises

import (
	"net/http"
	"sync"
	"testing"
	"time"

	"pier/api/client"
	"pier/test/kit/fakes3"
	"pier/test/kit/harness"
	"pier/test/kit/tier"
)

// delay returns a handler that passes each request to the store after a while.
func (s *site) delay(d time.Duration) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		select {
		case <-r.Context().Done():
		case <-time.After(d):
			s.s3.Store.ServeHTTP(w, r)
		}
	}
}

func TestSlowUploadHoldsUpNothingAndIsSentOnce(t *testing.T) {
	tier.Full(t)

	withColdImage(t, 3, func(t *testing.T, s *site, _ harness.Image) {
		s.s3.Intercept("partNumber", s.delay(90*time.Second))
		large := s.push("large", 17*mib)
		advanceClock(5 * time.Second)
		if parts := s.s3.TakeRequests("partNumber"); len(parts) != 2 {
			t.Errorf("part uploads in progress = %q, want 2", parts)
		}

		small := s.push("small", 100, 200, 300, 400, 500, 600)
		advanceClock(5 * time.Second)
		if waiting := s.bucket().Waiting; waiting.Count != 1 {
			t.Errorf("waiting blobs = %+v, want only the large one", waiting)
		}

		s.takeSnapshot()
		s.wantAtMostRequests("partNumber", 0)
		s.wantSnapshotFaults(0)
		s.restore().pull(large, small)
	})
}

func TestThrottledPartIsRetriedByItself(t *testing.T) {
	tier.Full(t)

	withColdImage(t, 1, func(_ *testing.T, s *site, _ harness.Image) {
		var once sync.Once
		s.s3.Intercept("partNumber=2", func(w http.ResponseWriter, r *http.Request) {
			once.Do(func() { time.AfterFunc(10*time.Second, s.s3.Heal) })
			fakes3.Refuse(http.StatusServiceUnavailable, "SlowDown")(w, r)
		})

		s.push("large", 17*mib)
		s.await("the layer is stored", func(b client.Bucket) bool { return b.Waiting.Count == 0 })
		s.wantAtMostRequests("partNumber=1", 1)
	})
}

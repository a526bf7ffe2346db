package blobsync

import (
	"testing"
	"time"

	"pier/test/kit/tier"
)

const (
	pacedSize = 48 << 20
	pacedRate = 1 << 20
)

// sendTimed sends a long upload, and returns how long that takes on the fake clock.
func (u *largeUpload) sendTimed() time.Duration {
	began := time.Now()
	u.send(make([]byte, pacedSize))
	return time.Since(began)
}

func TestUploadIsThrottledWhenReplicationFallsBehind(t *testing.T) {
	tier.Full(t)

	testLargeUpload(t, 3, Config{Rate: pacedRate}, "", func(u *largeUpload) {
		u.sendTimed()

		const limit = 20 * pacedRate
		if backlog := pacedSize - u.tailers[0].store.Tailed.SizeOf(u.State().Name); backlog > limit {
			u.t.Errorf("the quorum lacks %d bytes at the end of the upload, want at most %d", backlog, limit)
		}
	})
}

func TestOneSlowOrSilentPeerDoesNotThrottleAnUpload(t *testing.T) {
	for name, impair := range map[string]func(*testNode){
		"slow":   func(x *testNode) { x.fetches.limit.SetLimit(pacedRate / 2) },
		"silent": func(x *testNode) { x.abortRequestsTo("uploads") },
	} {
		t.Run(name, func(t *testing.T) {
			testLargeUpload(t, 3, Config{Rate: 100 * pacedRate}, "", func(u *largeUpload) {
				impair(u.tailers[0])

				if took := u.sendTimed(); took > maxLag {
					u.t.Errorf("the upload took %s on the fake clock, want it to follow the fast node within %s", took, maxLag)
				}
			})
		})
	}
}

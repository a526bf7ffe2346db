package promises

import (
	"context"
	"math/rand/v2"
	"net/http"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"pier/test/kit/bubble"
	"pier/test/kit/harness"
)

// The leader hangs, as after SIGSTOP, while the others elect a new one and accept a push. The hung node never serves
// the old image as the current one, neither while it hangs nor afterwards.
func TestHungLeaderServesNothingStale(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := harness.Start(t, 3)
		hung := c.Leader()
		old := harness.NewImage("team/app", "latest", 10)
		c.Must(hung.Push(old))
		c.Whole(old)
		c.Net.Freeze(hung.Name)
		fresh := harness.NewImage("team/app", "latest", 20)
		c.Must(c.Others(hung)[0].PushPatiently(fresh))

		var marked, right atomic.Int64
		ctx, stop := context.WithCancel(t.Context())
		defer stop()
		var readers sync.WaitGroup
		for range 8 {
			readers.Go(func() {
				for ; ctx.Err() == nil; time.Sleep(rand.N(20 * time.Millisecond)) {
					resp, body, err := hung.Send(ctx, "GET", "/v2/team/app/manifests/latest", nil)
					switch {
					case err != nil:
					case resp.StatusCode == http.StatusServiceUnavailable || resp.Header.Get("Warning") != "":
						marked.Add(1)
					case resp.Header.Get("Docker-Content-Digest") == fresh.Digest.String():
						right.Add(1)
					default:
						t.Errorf("the hung leader responded with %s %.100s, want the new image, a warning or status 503",
							resp.Status, body)
					}
				}
			})
		}
		c.Eventually("the hung node answers with a warning or an error", func() bool { return marked.Load() > 0 })
		time.Sleep(time.Second) // Let the readers spread out, so that the node resumes with reads in every phase.
		c.Net.Thaw(hung.Name)
		c.Eventually("the node serves the newest image again", func() bool { return right.Load() > 20 })
		stop()
		readers.Wait()
		c.Whole(fresh)
	})
}

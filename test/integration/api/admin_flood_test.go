package api

import (
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"pier/api"
	"pier/api/apierr"
	"pier/test/kit/apitest"
	"pier/test/kit/bubble"
	"pier/test/kit/tier"
)

// Waiting admin calls use little memory, whether they wait for the rest of their body or for earlier calls. The bodies
// are lists of the shortest possible entries, which grow when they are decoded.
func TestWaitingCallsAreBounded(t *testing.T) {
	tier.Full(t)

	bubble.Serial(t, func(t *testing.T) {
		f := apitest.New(t, 1, nil)
		log := f.Nodes[0].BlockLog()
		defer close(log.Open)

		const calls = 400
		for _, c := range []struct{ size, missing, least, most int }{
			{500 << 10, 1, 1, calls / 2}, {30 << 10, 0, calls, calls},
		} {
			body := `{"repository":"a","tags":[{"tag":""}` + strings.Repeat(`,{"tag":""}`, c.size/11) + "]}"
			request := fmt.Appendf(nil,
				"POST /api/v1/images/delete?repository=a HTTP/1.1\r\nHost: x\r\nContent-Length: %d\r\n\r\n%s",
				len(body)+c.missing, body)

			before, busy := apitest.Heap(), f.BusyRequests()
			for range calls {
				conn := f.Dial(f.Nodes[0], "")
				// Write in the background, because the node may never read the whole request.
				go func() { _, _ = conn.Write(request) }()
			}

			// Wait until the requests that are queued for memory have timed out.
			time.Sleep(15 * time.Second)
			now, grown := f.BusyRequests()-busy, apitest.Heap()-before
			if now < c.least || now > c.most || grown > 100<<20 {
				t.Errorf("%d requests are in flight and the heap grew by %d MiB, want %d to %d requests and at most 100 MiB",
					now, grown>>20, c.least, c.most)
			}
		}
	})
}

// Hundreds of admin calls from one client must not block other clients, although each call may be expensive: it can
// change a hundred tags or read a whole repository.
func TestManyAdminCallsDelayNoOthers(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.New(t, 1, apitest.TrustProxies)
		d, _ := f.PushImage(f.Nodes[0], "a", "t", "")
		set := func(from string, tags int) apitest.Answer {
			body := fmt.Sprintf(`{"repository":"a","digest":"%s","tags":["t"%s]}`, d, strings.Repeat(`,"t"`, tags-1))
			return f.Do("POST", "/api/v1/tag/set?repository=a", []byte(body), "X-Forwarded-For: "+from)
		}
		f.Want(set("192.0.2.1", 101), 413, apierr.TagInvalid)
		f.FillQueue(100, 2, func(from string, _ int) { f.Want(set(from, 1), 200, "") })
	})
}

func TestWaitingCallsMakeRoomForOtherRequests(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.New(t, 1, func(c *api.Config) {
			apitest.TrustProxies(c)
			c.MaxInFlight = 40
		})
		d, _ := f.PushImage(f.Nodes[0], "a", "t", "")
		log := f.Nodes[0].BlockLog()

		var calls sync.WaitGroup
		var dropped atomic.Int64
		body := fmt.Appendf(nil, `{"repository":"a","digest":"%s","tags":["u"]}`, d)
		for i := range 40 {
			calls.Go(func() {
				from := fmt.Sprint("X-Forwarded-For: 192.0.2.", i%2)
				if f.Do("POST", "/api/v1/tag/set?repository=a", body, from).StatusCode == 429 {
					dropped.Add(1)
				}
			})
		}
		time.Sleep(time.Second)

		f.Want(f.Do("GET", "/v2/a/manifests/t", nil, "X-Forwarded-For: 192.0.2.9"), 200, "")
		close(log.Open)
		calls.Wait()

		if dropped.Load() != 1 {
			t.Errorf("%d waiting calls were dropped with a 429, want 1", dropped.Load())
		}
	})
}

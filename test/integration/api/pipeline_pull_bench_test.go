package api

import (
	"net/http"
	"net/http/httptest"
	"slices"
	"testing"
	"time"

	"pier/api/client"
	"pier/fsm"
	"pier/images"
)

// BenchmarkPullFirstRelease compares the pulls of the first release from two registries: one on the day of that
// release, and one after many more builds. The goal for warm-ratio is at most 2. The builds sync many small files, so
// run it with TMPDIR=/dev/shm.
func BenchmarkPullFirstRelease(b *testing.B) {
	b.Run("year", func(b *testing.B) {
		comparePulls(b, func(p *pipeline) {
			// A benchmark has no fake clock, so the leader's cleanup never runs, and all attestations stay.
			for day := 1; day < daysPerYear; day++ {
				p.runDay(day)
				p.skipHours(23)
				p.Propose(fsm.SweepBatch{Sweep: fsm.Sweep{Hour: uint32(24 * day)}, Size: 1000})
				p.Must(p.node.Images.ApplyRetention(b.Context(), images.Step{}))
			}
		})
	})

	b.Run("10000-indexes", func(b *testing.B) {
		comparePulls(b, func(p *pipeline) {
			for range 10_000 {
				p.build()
			}
		})
	})
}

// comparePulls reports median times. The two registries take turns, so that a busy machine slows both alike.
func comparePulls(b *testing.B, age func(*pipeline)) {
	registries := []*pipeline{newPipeline(b), newPipeline(b)}
	for _, p := range registries {
		p.skipNetwork()
		p.setPolicy(client.Policy{Pattern: "**", Quota: 1 << 30})
		p.runDay(0)
	}
	age(registries[1])

	var cold, warm [2][]time.Duration
	for b.Loop() {
		for i, p := range registries {
			p.emptyCaches()
			cold[i] = append(cold[i], p.timePull())
			warm[i] = append(warm[i], p.timePull())
		}
	}

	b.ReportMetric(0, "ns/op")
	for name, times := range map[string][2][]time.Duration{"cold": cold, "warm": warm} {
		before, after := medianMicroseconds(times[0]), medianMicroseconds(times[1])
		b.ReportMetric(before, name+"-before-µs")
		b.ReportMetric(after, name+"-after-µs")
		b.ReportMetric(after/before, name+"-ratio")
	}
}

// emptyCaches makes the node forget what it has verified. It logs in again, so that no pull includes a password hash.
func (p *pipeline) emptyCaches() {
	p.node.Renew()
	p.node.StopBackground()
	p.skipNetwork()
	p.Want(p.Do("GET", "/v2/", nil, p.As("cluster")), 200, "")
}

// skipNetwork sends the requests straight to the node's handler. The latency of the simulated network would otherwise
// make up nearly all of a pull's time, and hide any difference.
func (p *pipeline) skipNetwork() {
	p.Client.Transport = directTransport{p.node.API.Handler()}
}

type directTransport struct{ handler http.Handler }

func (t directTransport) RoundTrip(request *http.Request) (*http.Response, error) {
	incoming := httptest.NewRequest(request.Method, request.URL.String(), request.Body)
	incoming.Header = request.Header
	incoming.ContentLength = request.ContentLength
	incoming.RemoteAddr = "127.0.0.1:1"

	recorder := httptest.NewRecorder()
	t.handler.ServeHTTP(recorder, incoming)

	response := recorder.Result()
	response.Request = request
	return response, nil
}

func (p *pipeline) timePull() time.Duration {
	began := time.Now()
	p.pull(p.releases[0])
	return time.Since(began)
}

func medianMicroseconds(times []time.Duration) float64 {
	slices.Sort(times)
	return float64(times[len(times)/2].Microseconds())
}

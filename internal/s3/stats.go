package s3

import (
	"context"
	"errors"
	"net/http"
	"sync/atomic"
	"time"

	"pier/internal/timing"
)

// Stats describes the requests to a store, and counts every retry. It is safe for concurrent use.
type Stats struct {
	Total, Errors atomic.Int64
	// Latency is the time until a response begins. It leaves out uploads, whose time depends on their size.
	Latency timing.Histogram
}

// NoteError counts a failure of the request with this context, unless its caller has merely lost interest.
func (s *Stats) NoteError(ctx context.Context) {
	if !errors.Is(context.Cause(ctx), context.Canceled) {
		s.Errors.Add(1)
	}
}

// HasSucceeded reports whether any request has had a response that isn't an error.
func (s *Stats) HasSucceeded() bool { return s.Total.Load() > s.Errors.Load() }

type measuredTransport struct {
	next  http.RoundTripper
	stats *Stats
}

// RoundTrip records a request. Status 404 is no error, because Pier also asks for things that needn't exist.
func (t measuredTransport) RoundTrip(request *http.Request) (*http.Response, error) {
	began := time.Now()
	response, err := t.next.RoundTrip(request)

	t.stats.Total.Add(1)
	if err != nil || (response.StatusCode >= 400 && response.StatusCode != 404) {
		t.stats.NoteError(request.Context())
	} else if request.ContentLength == 0 {
		t.stats.Latency.Observe(time.Since(began))
	}
	return response, err
}

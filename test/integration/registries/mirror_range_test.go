package registries

import (
	"bytes"
	"io"
	"net/http"
	"sync/atomic"
	"testing"

	"pier/test/kit/bubble"
	"pier/test/kit/upstream"
)

func TestOpenEndedRangeStreamsFromTheUpstream(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		s := start(t, 1, nil)
		img := s.publish("app", "1", 4<<20)
		var sent atomic.Int64
		s.hub.Fail(throttleBlobs(&sent))

		request, err := http.NewRequestWithContext(t.Context(), "GET",
			s.Nodes[0].BaseURL()+blobPath(img, largestLayer(img)), nil)
		s.Must(err)
		request.Header.Set("Range", "bytes=1000-")
		response, err := (&http.Transport{DialContext: s.DialContext, DisableKeepAlives: true}).RoundTrip(request)
		s.Must(err)
		defer func() { _ = response.Body.Close() }()

		var got bytes.Buffer
		if _, err := io.CopyN(&got, response.Body, 1); err != nil || sent.Load() > 2<<20 {
			t.Errorf("the first byte came after %d from the upstream (%v), want less than half of the layer", sent.Load(), err)
		}
		if _, err := io.Copy(&got, response.Body); !bytes.Equal(got.Bytes(), img.Blobs[largestLayer(img)][1000:]) {
			t.Errorf("reading the open-ended range returned %d bytes and the error %v, want the rest of the layer",
				got.Len(), err)
		}
	})
}

// After a damaged download, the node opens the blob again. A range that begins at offset 0 must then still wait for the
// digest, because its client can't verify it.
func TestClosedRangeGetsNoBytesFromADamagedDownload(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		s := start(t, 1, nil)
		img := s.publish("app", "1", 1<<20)

		throttle := throttleBlobs(new(atomic.Int64))
		wrongLayer := http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { _, _ = w.Write(make([]byte, 1<<20)) })
		s.hub.Fail(upstream.Only(func(w http.ResponseWriter, r *http.Request, _ http.Handler) {
			throttle(w, r, wrongLayer)
		}, "GET", largestLayer(img).String()))

		response, body, err := s.Nodes[0].Do("GET", blobPath(img, largestLayer(img)), nil, "Range", "bytes=0-99")
		if err == nil && response.StatusCode == http.StatusPartialContent {
			t.Errorf("the range of a damaged layer was sent as %x, want a failure", body)
		}
	})
}

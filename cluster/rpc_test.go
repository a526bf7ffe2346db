package cluster

import (
	"errors"
	"io"
	"net/http"
	"sync/atomic"
	"testing"
	"time"

	"pier/test/kit/bubble"
)

// largestRead is an empty body that records the size of the buffer that it is read into.
type largestRead struct{ atomic.Int64 }

func (n *largestRead) Read(p []byte) (int, error) {
	n.Store(max(n.Load(), int64(len(p))))
	return 0, io.EOF
}

// Relaying a request body to a peer must use a buffer of at most 128 KiB, because a node may relay a thousand slow
// uploads at once.
func TestRelayedBodiesTakeSmallBuffers(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		h := newTestCluster(t)
		h.cfg = func(c *Config) {
			c.PeerHandler = http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) { _, _ = io.Copy(io.Discard, r.Body) })
		}
		nodes := h.startNodes(2)

		var buffer largestRead
		// Send two requests, because the client learns the server's HTTP/2 settings only with the first response.
		for range 2 {
			url := "http://" + string(nodes[1].cluster.ID()) + "/upload"
			req, err := http.NewRequestWithContext(t.Context(), http.MethodPatch, url, &buffer)
			if err != nil {
				t.Fatal(err)
			}

			resp, err := nodes[0].cluster.Transport().RoundTrip(req)
			if err != nil {
				t.Fatal(err)
			}
			if err := resp.Body.Close(); err != nil {
				t.Error(err)
			}
		}

		if n := buffer.Load(); n == 0 || n > 128<<10 {
			t.Errorf("a relayed upload takes a buffer of %d bytes, want 1 byte to 128 KiB", n)
		}
	})
}

func TestRequestGetsItsOwnConnection(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		h := newTestCluster(t)
		h.cfg = func(c *Config) { c.PeerHandler = http.NotFoundHandler() }
		nodes := h.startNodes(2)

		for own, protocol := range map[bool]string{true: "HTTP/1.1", false: "HTTP/2.0"} {
			req, err := http.NewRequestWithContext(t.Context(), http.MethodGet, "http://"+string(nodes[1].cluster.ID()), nil)
			if err != nil {
				t.Fatal(err)
			}
			req.Close = own

			resp, err := nodes[0].cluster.Transport().RoundTrip(req)
			if err != nil {
				t.Fatal(err)
			}
			if err := resp.Body.Close(); err != nil || resp.Proto != protocol {
				t.Errorf("protocol = %s, want %s (error: %v)", resp.Proto, protocol, err)
			}
		}
	})
}

// A dedicated connection serves one request at a time, and stays open for the next one.
func TestDedicatedConnectionIsReused(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		h := newTestCluster(t)
		h.cfg = func(c *Config) {
			c.PeerHandler = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				_, _ = io.WriteString(w, r.RemoteAddr)
			})
		}
		nodes := h.startNodes(2)

		send := func() *http.Response {
			req, err := http.NewRequestWithContext(t.Context(), http.MethodGet, "http://"+string(nodes[1].cluster.ID()), nil)
			if err != nil {
				t.Fatal(err)
			}
			req.Close = true

			resp, err := nodes[0].cluster.Transport().RoundTrip(req)
			if err != nil {
				t.Fatal(err)
			}
			return resp
		}
		connectionOf := func(resp *http.Response) string {
			address, err := io.ReadAll(resp.Body)
			if err := errors.Join(err, resp.Body.Close()); err != nil {
				t.Fatal(err)
			}
			return string(address)
		}

		first := connectionOf(send())
		time.Sleep(time.Minute)

		reusing, concurrent := send(), send()
		if a, b := connectionOf(reusing), connectionOf(concurrent); a != first || b == first {
			t.Errorf("the first request came from %s, and the next two from %s and %s; want only the second "+
				"to reuse the connection", first, a, b)
		}
	})
}

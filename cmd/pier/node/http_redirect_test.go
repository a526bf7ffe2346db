package node

import (
	"io"
	"net"
	"strings"
	"testing"
	"time"

	"pier/cmd/pier/config"
	"pier/test/kit/bubble"
)

// rawRequest sends a request and returns everything that the server sends until it closes the connection.
func rawRequest(t *testing.T, n *Node, address, request string) string {
	t.Helper()
	conn, err := n.opts.Network.Dial(t.Context(), address)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = conn.Close() }()
	_ = conn.SetDeadline(time.Now().Add(20 * time.Second))
	go func() { _, _ = io.WriteString(conn, request) }()
	answer, err := io.ReadAll(conn)
	if err != nil {
		t.Errorf("reading the response to %.40q failed with %v after %q", request, err, answer)
	}
	return string(answer)
}

// The HTTP port redirects browsers to HTTPS, and the HTTPS port responds to plain HTTP with an explanation.
func TestHTTPPortRedirectsPagesAndRefusesRegistryRequests(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		n := startNode(t, func(c *config.Config) {
			c.Access = config.Access{TLS: "auto", Hostnames: []string{"registry.lan"}, HTTPListen: "127.0.0.1:0"}
		})
		_, port, _ := net.SplitHostPort(n.Address())
		get := func(path string) string {
			return rawRequest(t, n, n.HTTPAddress(), "GET "+path+" HTTP/1.1\r\nHost: registry.lan\r\nConnection: close\r\n\r\n")
		}

		if got := get("/some/page"); !strings.HasPrefix(got, "HTTP/1.1 308 ") ||
			!strings.Contains(got, "\r\nLocation: https://registry.lan:"+port+"/some/page\r\n") {
			t.Errorf("GET of a page over HTTP = %s, want a 308 redirect to HTTPS", got)
		}

		if got := get("/v2/"); !strings.HasPrefix(got, "HTTP/1.1 426 ") ||
			!strings.Contains(got, "use https://registry.lan:"+port) {
			t.Errorf("GET /v2/ over HTTP = %s, want 426 with the HTTPS URL", got)
		}

		if got := get("/healthz"); !strings.HasPrefix(got, "HTTP/1.1 200 ") {
			t.Errorf("GET /healthz over HTTP = %s, want 200", got)
		}

		long := strings.Repeat("x", 30<<10)
		if got := get("/?" + long + long + long); !strings.HasPrefix(got, "HTTP/1.1 431 ") {
			t.Errorf("the response to a header of 90 KiB = %.100s, want 431", got)
		}

		// A push over plain HTTP must be refused without waiting for its body, of which only a part is sent here.
		push := "PATCH /v2/a/blobs/uploads/x HTTP/1.1\r\nHost: registry.lan\r\nContent-Length: 100000000\r\n" +
			"Authorization: Basic YWxpY2U6cGFzc3dvcmQ=\r\n\r\n" + long
		if got := rawRequest(t, n, n.HTTPAddress(), push); !strings.HasPrefix(got, "HTTP/1.1 426 ") ||
			strings.Contains(strings.ToLower(got), "www-authenticate") {
			t.Errorf("a push over HTTP = %s, want 426 without an authentication challenge", got)
		}

		if got := rawRequest(t, n, n.Address(), "GET /v2/ HTTP/1.1\r\nHost: registry.lan\r\n\r\n"); !strings.Contains(got,
			"HTTP request to an HTTPS server") {
			t.Errorf("plain HTTP on the HTTPS port = %s, want an explanation of the mistake", got)
		}
	})
}

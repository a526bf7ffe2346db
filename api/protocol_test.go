package api_test

import (
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"strings"
	"sync/atomic"
	"testing"

	"pier/api"
	"pier/api/apierr"
	"pier/test/kit/apitest"
	"pier/test/kit/bubble"
)

// The node serves requests that have an unusual form but are valid HTTP.
func TestUnusualButValidHTTPRequestsWork(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.New(t, 1, nil)
		d := f.PushBlob(f.Nodes[0], "a", []byte("hello"))
		blob := "/v2/a/blobs/" + d.String()

		for _, c := range []struct {
			text, body string
			closes     bool
		}{
			{"GET http://elsewhere.lan/v2/ HTTP/1.1\r\nHost: x\r\n\r\n", "{}", false},
			{"GET http://elsewhere.lan" + blob + " HTTP/1.1\r\nHost: x\r\n\r\n", "hello", false},
			{"GET /v2/ HTTP/1.0\r\n\r\n", "{}", true},
			{"GET " + blob + " HTTP/1.0\r\n\r\n", "hello", true},
			{"GET " + blob + " HTTP/1.0\r\nConnection: keep-alive\r\n\r\n", "hello", false},
			{"HEAD " + blob + " HTTP/1.0\r\n\r\n", "", true},
			{"HEAD " + blob + " HTTP/1.1\r\nHost: x\r\nContent-Length: 4\r\n\r\nbody", "", false},
			{"GET " + blob + " HTTP/1.1\r\nHost: x\r\nContent-Length: 4\r\n\r\nbody", "hello", false},
			{"HEAD /v2/_catalog HTTP/1.1\r\nHost: x\r\n\r\n", "", false},
			{"HEAD /v2/a/tags/list HTTP/1.1\r\nHost: x\r\n\r\n", "", false},
			{"HEAD /v2/a/referrers/" + apitest.SomeDigest + " HTTP/1.1\r\nHost: x\r\n\r\n", "", false},
			{"HEAD /metrics HTTP/1.1\r\nHost: x\r\n\r\n", "", false},
		} {
			got := f.Want(f.Raw(f.Nodes[0], c.text), 200, "")
			if string(got.Content) != c.body || got.Close != c.closes {
				t.Errorf("the request %q got the body %q and close = %v, want %q and %v",
					c.text, got.Content, got.Close, c.body, c.closes)
			}
			if strings.Contains(c.text, blob) && got.ContentLength != 5 {
				t.Errorf("the request %q got Content-Length %d, want 5", c.text, got.ContentLength)
			}
		}
	})
}

// An unsupported method gets a 405 that lists the supported ones, whether HTTP defines the method or not.
func TestUnsupportedMethodsGet405WithAllow(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.New(t, 1, nil)
		for path, allow := range map[string]string{
			"/v2":                                   "GET, HEAD",
			"/v2/":                                  "GET, HEAD",
			"/v2/_catalog":                          "GET, HEAD",
			"/v2/a/tags/list":                       "GET, HEAD",
			"/v2/a/referrers/" + apitest.SomeDigest: "GET, HEAD",
			"/v2/a/manifests/t":                     "DELETE, GET, HEAD, PUT",
			"/v2/a/blobs/" + apitest.SomeDigest:     "DELETE, GET, HEAD",
			"/v2/a/blobs/uploads/":                  "POST",
			"/v2/a/blobs/uploads/node-0.x":          "DELETE, GET, PATCH, PUT",
			"/healthz":                              "GET, HEAD",
			"/readyz":                               "GET, HEAD",
			"/metrics":                              "GET, HEAD",
			"/api/v1/cluster/status":                "GET",
		} {
			for _, method := range []string{"BREW", "OPTIONS", "TRACE"} {
				f.WantHeader(f.Want(f.Do(method, path, nil), 405, apierr.Unsupported), "Allow: "+allow)
			}
		}

		f.Want(f.Do("BREW", "/nowhere", nil), 404, apierr.Unsupported)
		f.Want(f.Do("BREW", "/v2/UPPER/tags/list", nil), 400, apierr.NameInvalid)
	})
}

// Paths with extra slashes or double escaping are accepted, because clients send them. Dot segments are rejected.
func TestMalformedPathsAreNormalized(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.New(t, 1, nil)
		d, _ := f.PushImage(f.Nodes[0], "a/b", "t", "")

		for status, paths := range map[int][]string{
			200: {
				"//v2/", "/v2//", "/v2/_catalog/", "/v2/a/b/tags/list/", "/v2/a/b/manifests/t/", "/v2/a//b//manifests//t",
				"/v2/a%2Fb/manifests/t", "/v2/a%252fb/tags/list", "/v2/a/b/manifests/sha256%253A" + d.Encoded(),
				"/v2/a/b/tags/list?n=&last=",
			},
			400: {"/v2/../v2/tags/list", "/v2/./a/b/tags/list", "/v2/c/%2e%2e/a/b/tags/list"},
			404: {"/healthz/"},
		} {
			for _, path := range paths {
				if got := f.Raw(f.Nodes[0], "GET "+path+" HTTP/1.1\r\nHost: x\r\n\r\n"); got.StatusCode != status {
					t.Errorf("GET %s = %s %s, want %d", path, got.Status, got.Content, status)
				}
			}
		}
	})
}

// spyListener counts the bytes that its connections send directly from files, as sendfile does.
type spyListener struct {
	net.Listener
	files atomic.Int64 // bytes
}

func (l *spyListener) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	return &spyConn{TCPConn: conn.(*net.TCPConn), files: &l.files}, nil
}

type spyConn struct {
	*net.TCPConn
	files *atomic.Int64
}

// ReadFrom counts the bytes that come from a file. Package net uses sendfile in this method.
func (c *spyConn) ReadFrom(src io.Reader) (int64, error) {
	n, err := c.TCPConn.ReadFrom(src)
	for l, ok := src.(*io.LimitedReader); ok; l, ok = src.(*io.LimitedReader) {
		src = l.R
	}
	if _, ok := src.(*os.File); ok {
		c.files.Add(n)
	}
	return n, err
}

// A blob reaches the connection as a file in spite of all wrappers, so that sendfile is used. Only real sockets have
// sendfile, so this test runs on the real clock.
func TestBlobsAreSentWithSendfile(t *testing.T) {
	t.Parallel()

	// net/http copies this many bytes of the body together with the header, without sendfile.
	const first = 512
	f := apitest.New(t, 1, nil)
	content := apitest.RandomBytes(3 << 20)
	path := "/v2/a/blobs/" + f.PushBlob(f.Nodes[0], "a", content).String()

	sockets, err := net.Listen("tcp", "127.0.0.1:0")
	f.Must(sockets, err)
	lis := &spyListener{Listener: sockets}
	spied := f.Serve(api.NewServer(f.Nodes[0].API.Handler(), nil), lis)
	f.Client = &http.Client{Transport: &http.Transport{DisableKeepAlives: true}}

	for _, header := range []string{"Range: bytes=0-", "Range: bytes=1000-2000999"} {
		lis.files.Store(0)
		got := f.Want(f.DoOn(spied, "GET", path, nil, header), 206, "")
		// Poll the counter, because the client receives the last bytes before the listener counts them.
		apitest.Eventually(t, func() error {
			if n := lis.files.Load(); n != got.ContentLength-first {
				return fmt.Errorf("%d of %d bytes were sent from the file, want all but the first 512", n, got.ContentLength)
			}
			return nil
		})
	}
}

package api

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"strings"
	"sync"
	"testing"
	"testing/iotest"
	"time"

	"github.com/opencontainers/go-digest"

	"pier/api/access"
	"pier/api/apierr"
	"pier/blobsync/store"
	"pier/fsm"
	"pier/internal/disk"
)

// Each request of an upload may go to another node.
func TestRelayWholeUpload(t *testing.T) {
	t.Parallel()
	f := newFixture(t, 3, nil)
	a, b, c := f.nodes[0], f.nodes[1], f.nodes[2]
	content := randomBytes(3 << 20)
	d := digest.FromBytes(content)
	loc := f.begin(a, "team/app", "")
	got := f.want(f.doOn(b, "PATCH", loc, io.MultiReader(bytes.NewReader(content[:1<<20])), "X-Request-Id: follows-me"),
		202, "")
	f.wantHeader(got, "Location: "+loc, "Range: 0-1048575", "X-Request-Id: follows-me")
	got = f.want(f.doOn(c, "PATCH", loc, content[:5], "Content-Range: 0-4"), 416, apierr.UploadInvalid)
	f.wantHeader(got, "Location: "+loc, "Range: 0-1048575")
	f.want(f.doOn(c, "PATCH", loc, content[1<<20:2<<20], "Content-Range: 1048576-2097151"), 202, "")
	f.wantHeader(f.want(f.doOn(b, "GET", loc, nil), 204, ""), "Range: 0-2097151")
	for _, n := range []*testNode{b, c, a} {
		got = f.want(f.doOn(n, "PUT", loc+"?digest="+d.String(), content[2<<20:], "Content-Range: 2097152-3145727"), 201, "")
		f.wantHeader(got, "Location: /v2/team/app/blobs/"+d.String())
	}
	for _, n := range f.nodes {
		f.wantBlob(n, "team/app", content, d)
	}
	loc = f.begin(a, "team/app", "")
	f.want(f.doOn(b, "PUT", loc+"?digest="+someDigest, content), 400, apierr.DigestInvalid)
	f.want(f.doOn(b, "DELETE", loc, nil), 204, "")
	f.want(f.doOn(c, "GET", loc, nil), 404, apierr.UploadUnknown)
	f.want(f.doOn(b, "PATCH", "/v2/other/blobs/uploads/"+loc[strings.LastIndex(loc, "/")+1:], content), 404,
		apierr.UploadUnknown)
}

// A node authorizes a request before it relays it, so the relayed request has no password. Nor can the client close the
// connection between the nodes.
func TestRelayKeepsCredentials(t *testing.T) {
	t.Parallel()
	f := withAccess(t, 2, nil)
	f.user("root")
	root := "Authorization: " + basic(f, "root")
	loc := f.want(f.doOn(f.nodes[1], "POST", "/v2/a/blobs/uploads/", nil, root), 202, "").Header.Get("Location")
	var relayed http.Header
	f.nodes[0].cfg.Relay = roundTripper(func(r *http.Request) (*http.Response, error) {
		relayed = r.Header.Clone()
		if r.Close {
			t.Error("the relayed request closes its connection")
		}
		return f.nodes[0].relayTransport.RoundTrip(r)
	})
	f.renew(f.nodes[0], f.nodes[0].blobs, f.nodes[0].log)
	f.want(f.do("GET", loc, nil, root, "Connection: close"), 204, "")
	if relayed == nil || relayed.Get("Authorization") != "" {
		t.Errorf("relayed with %v", relayed)
	}
}

// A node with a full disk relays a whole blob. If permissions have changed meanwhile, the client must send it again.
func TestRelayWholeBlobWithOldPermissions(t *testing.T) {
	t.Parallel()
	f := withAccess(t, 2, nil)
	f.user("root")
	f.user("alice", "push:**")
	n := f.nodes[0]
	full, err := store.Open(store.Config{Dir: n.dir, Space: disk.NewSpace(n.dir, disk.Reserve{Bytes: 1 << 60}, nil)})
	f.must(full, err)
	f.renew(n, f.newSync(n, full), n.log)
	n.log.set(func(l *nodeLog) { l.lagging = true })
	f.must(f.nodes[1].log.Propose(f.Context(),
		fsm.PutGrant{Grant: fsm.Grant{Subject: "alice", Right: "pull", Pattern: "b"}}))
	content := randomBytes(1000)
	push := func() answer {
		return f.do("POST", "/v2/a/blobs/uploads/?digest="+digestOf(content), content, "Authorization: "+basic(f, "alice"))
	}
	f.wantHeader(f.want(push(), 503, apierr.Unavailable), "Retry-After: 3")
	f.must(nil, n.log.Current(f.Context()))
	f.want(push(), 201, "")
}

// Without the node that has the upload, the answer makes clients start the blob again.
func TestRelayOwnerGone(t *testing.T) {
	t.Parallel()
	f := newFixture(t, 2, nil)
	loc := f.begin(f.nodes[1], "a", "")
	f.want(f.do("GET", loc, nil), 204, "")
	f.nodes[1].down()
	for _, method := range []string{"GET", "PATCH", "PUT", "DELETE"} {
		f.want(f.do(method, loc+"?digest="+someDigest, []byte("x")), 404, apierr.UploadInvalid)
	}
}

// A node may die while another one sends it a small blob.
func TestRelaySmallBlobToADyingOwner(t *testing.T) {
	t.Parallel()
	f := newFixture(t, 2, nil)
	n := f.nodes[0]
	n.cfg.Relay = roundTripper(func(r *http.Request) (*http.Response, error) {
		_, _ = io.Copy(io.Discard, r.Body)
		return nil, io.ErrUnexpectedEOF
	})
	f.renew(n, n.blobs, n.log)
	content := []byte("{}")
	put := func(d digest.Digest) answer {
		return f.do("PUT", f.begin(f.nodes[1], "a", "")+"?digest="+d.String(), content)
	}
	f.want(put(digest.FromString("more than {}")), 404, apierr.UploadInvalid) // its beginning is lost
	f.want(put(digest.FromBytes(content)), 201, "")
	f.wantBlob(n, "a", content, digest.FromBytes(content))
}

// Uploads survive a restart of their node, and a relay waits for that node.
func TestRelayWaitsForOwner(t *testing.T) {
	t.Parallel()
	f := newFixture(t, 2, func(c *Config) { c.RelayWait = time.Minute })
	loc := f.begin(f.nodes[1], "a", "")
	f.setPeer("node-1", "127.0.0.1:1")
	var tried sync.Once
	first := make(chan struct{})
	f.nodes[0].cfg.Relay = roundTripper(func(r *http.Request) (*http.Response, error) {
		resp, err := f.nodes[0].relayTransport.RoundTrip(r)
		tried.Do(func() { close(first) })
		return resp, err
	})
	f.renew(f.nodes[0], f.nodes[0].blobs, f.nodes[0].log)
	var back sync.WaitGroup
	back.Go(func() {
		<-first
		f.setPeer("node-1", f.nodes[1].peer)
	})
	f.wantHeader(f.want(f.do("PATCH", loc, []byte("hello")), 202, ""), "Range: 0-4")
	back.Wait()
}

// The owner of an upload dies between the header and the body of its answer. The request is sent again.
func TestRelayAnswerBreaksOff(t *testing.T) {
	t.Parallel()
	f := newFixture(t, 2, func(cfg *Config) { cfg.Limits.RelayWait = time.Minute })
	n, loc := f.nodes[0], f.begin(f.nodes[1], "a", "")
	var first sync.Once
	n.cfg.Relay = roundTripper(func(r *http.Request) (resp *http.Response, err error) {
		first.Do(func() {
			resp = &http.Response{StatusCode: 416, Body: io.NopCloser(iotest.ErrReader(io.ErrUnexpectedEOF))}
		})
		if resp != nil {
			return resp, nil
		}
		return n.relayTransport.RoundTrip(r)
	})
	f.renew(n, n.blobs, n.log)
	f.want(f.do("PATCH", loc, []byte("late"), "Content-Range: 5-8"), 416, apierr.UploadInvalid)
}

type roundTripper func(*http.Request) (*http.Response, error)

func (f roundTripper) RoundTrip(r *http.Request) (*http.Response, error) { return f(r) }

// A relayed request isn't relayed again, so an upload on a third node is unknown.
func TestRelayOnlyOnce(t *testing.T) {
	t.Parallel()
	f := newFixture(t, 2, nil)
	loc := f.begin(f.nodes[0], "a", "")
	r, err := http.NewRequestWithContext(t.Context(), "GET", "http://node-1/relay"+loc, nil)
	f.must(r, err)
	r.Header.Set(access.HeaderVersion, "operator")
	resp, err := f.nodes[0].relayTransport.RoundTrip(r)
	f.must(resp, err)
	body, _ := io.ReadAll(resp.Body)
	_ = resp.Body.Close()
	f.want(answer{&http.Response{StatusCode: resp.StatusCode, Request: r}, body}, 404, apierr.UploadUnknown)
}

// If the upload's node answers before the end of the body, the client gets the answer at once.
func TestRelayEarlyAnswer(t *testing.T) {
	t.Parallel()
	f := newFixture(t, 2, nil)
	loc := f.begin(f.nodes[1], "a", "")
	conn := f.dial(f.nodes[0],
		"PATCH "+loc+" HTTP/1.1\r\nHost: x\r\nContent-Length: 1000000\r\nContent-Range: 5-1000004\r\n\r\nabc")
	if got := readAll(t, conn); !strings.HasPrefix(got, "HTTP/1.1 416 ") || !strings.Contains(got, "Connection: close") {
		t.Errorf("answer: %s", got)
	}
}

// If a client disconnects during a relayed request, the upload keeps the received bytes and accepts the next request.
func TestRelayClientBreaksOff(t *testing.T) {
	t.Parallel()
	f := newFixture(t, 2, nil)
	loc := f.begin(f.nodes[1], "a", "")
	conn := f.dial(f.nodes[0],
		"PATCH "+loc+" HTTP/1.1\r\nHost: x\r\nContent-Length: 1000000\r\n\r\n"+strings.Repeat("x", 5000))
	eventually(t, func() error {
		if got := f.do("GET", loc, nil).Header.Get("Range"); got != "0-4999" {
			return errors.New("Range is " + got)
		}
		return nil
	})
	_ = conn.Close()
	f.want(f.do("PATCH", loc, []byte("more")), 202, "")
}

// A body that arrives too slowly gets a 408 through a relay too.
func TestRelayDrippingBody(t *testing.T) {
	t.Parallel()
	f := newFixture(t, 2, func(c *Config) { c.BodyIdle = 100 * time.Millisecond })
	loc := f.begin(f.nodes[1], "a", "")
	conn := f.dial(f.nodes[0], "PATCH "+loc+" HTTP/1.1\r\nHost: x\r\nContent-Length: 100000\r\n\r\nabc")
	if got := readAll(t, conn); !strings.HasPrefix(got, "HTTP/1.1 408 ") || !strings.Contains(got, apierr.UploadInvalid) {
		t.Errorf("answer: %s", got)
	}
	f.want(f.do("PATCH", loc, []byte("more")), 202, "")
}

// A relayed request has one ID in the logs of both nodes.
func TestRelayKeepsRequestID(t *testing.T) {
	t.Parallel()
	var mu sync.Mutex
	var log bytes.Buffer
	f := newFixture(t, 2, func(c *Config) {
		c.AccessLog = slog.New(slog.NewTextHandler(lockedWriter{&mu, &log}, nil)).With("node", c.ID)
	})
	loc := f.begin(f.nodes[1], "a", "")
	id := f.want(f.do("PATCH", loc, []byte("hello")), 202, "").Header.Get("X-Request-Id")
	eventually(t, func() error {
		mu.Lock()
		defer mu.Unlock()
		for _, n := range f.nodes {
			if line := fmt.Sprintf("msg=request node=%s request=%s method=PATCH ",
				n.id, id); !strings.Contains(log.String(), line) {
				return fmt.Errorf("no %q in\n%s", line, log.String())
			}
		}
		return nil
	})
}

// dial opens a connection to a node and sends text, for requests that no HTTP client would send.
func (f *fixture) dial(n *testNode, text string) net.Conn {
	f.Helper()
	conn, err := net.Dial("tcp", strings.TrimPrefix(n.url, "http://"))
	f.must(conn, err)
	f.Cleanup(func() { _ = conn.Close() })
	_, err = io.WriteString(conn, text)
	f.must(nil, err)
	return conn
}

// readAll reads until the server closes the connection.
func readAll(t *testing.T, conn net.Conn) string {
	t.Helper()
	_ = conn.SetReadDeadline(time.Now().Add(20 * time.Second))
	got, err := io.ReadAll(conn)
	if err != nil && len(got) == 0 {
		t.Fatalf("read the answer: %v", err)
	}
	return string(got)
}

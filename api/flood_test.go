package api

import (
	"bufio"
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"

	"pier/api/apierr"
	"pier/api/request"
	"pier/fsm"
	"pier/internal/limits"
)

// stuckPulls sends n GET requests for path on separate connections, and doesn't read the answers.
func (f *fixture) stuckPulls(address string, trust *tls.Config, source, path string, n int) {
	f.Helper()
	for range n {
		conn, err := net.Dial("tcp", address)
		f.must(conn, err)
		f.Cleanup(func() { _ = conn.Close() })
		f.must(nil, conn.(*net.TCPConn).SetReadBuffer(1))
		_, err = fmt.Fprintf(tls.Client(conn, trust), "GET %s HTTP/1.1\r\nHost: x\r\nX-Forwarded-For: %s\r\n\r\n",
			path, source)
		f.must(nil, err)
	}
}

// bigManifest pushes a manifest of about size bytes and returns its path.
func (f *fixture) bigManifest(size int) string {
	f.Helper()
	body := fmt.Appendf(nil, `{"schemaVersion":2,"manifests":[],"annotations":{"x":%q}}`, strings.Repeat("x", size-100))
	f.want(f.do("PUT", "/v2/a/manifests/big", body, "Content-Type: "+fsm.TypeOCIIndex), 201, "")
	return "/v2/a/manifests/" + digest.FromBytes(body).String()
}

// Stalled pulls from 40 addresses don't block other clients.
func TestStuckPullsLeaveRoom(t *testing.T) {
	f := newFixture(t, 1, func(c *Config) {
		c.MaxInFlight, c.Access.Proxies = 64, mustPrefixes(t, "127.0.0.0/8")
	})
	f.nodes[0].api.requests.Patience = 100 * time.Millisecond
	path := f.bigManifest(fsm.MaxManifest)
	address, trust := f.encrypted(NewServer(f.nodes[0].api.Handler(), nil))
	for i := range 40 {
		f.stuckPulls(address, trust, fmt.Sprint("192.0.2.", i), path, 10)
	}
	f.awaitBusy(64)
	for i := range 20 {
		f.want(f.do("GET", path, nil, fmt.Sprint("X-Forwarded-For: 198.51.100.", i)), 200, "")
	}
}

// busyRequests returns how many requests are running according to the metrics.
func (f *fixture) busyRequests() int {
	f.Helper()
	all, err := f.nodes[0].api.metrics.registry.Gather()
	f.must(all, err)
	for _, m := range all {
		if m.GetName() == "pier_http_requests_in_flight" {
			return int(m.GetMetric()[0].GetGauge().GetValue())
		}
	}
	return 0
}

// awaitBusy waits until n requests are under way.
func (f *fixture) awaitBusy(n int) {
	f.Helper()
	eventually(f, func() error {
		if busy := f.busyRequests(); busy < n {
			return fmt.Errorf("%d requests are under way", busy)
		}
		return nil
	})
}

// 400 pulls of a large manifest by a client that doesn't read them take a limited amount of memory. Another client can
// still pull the manifest.
func TestUnreadManifestsAreBounded(t *testing.T) {
	f := newFixture(t, 1, func(c *Config) { c.Access.Proxies = mustPrefixes(t, "127.0.0.0/8") })
	path := f.bigManifest(fsm.MaxManifest)
	address, trust := f.encrypted(NewServer(f.nodes[0].api.Handler(), nil))
	before := heap()
	f.stuckPulls(address, trust, "192.0.2.1", path, 400)
	f.awaitBusy(400)
	f.want(f.do("GET", path, nil, "X-Forwarded-For: 198.51.100.1"), 200, "")
	if grown := heap() - before; grown > 300<<20 {
		t.Errorf("the heap grew by %d MiB", grown>>20)
	}
}

// Pages and long lists that a client doesn't read take a limited amount of memory. The rest of its requests is refused.
func TestUnreadAnswersAreBounded(t *testing.T) {
	f := newFixture(t, 1, func(c *Config) { c.UI, c.BodyIdle = true, time.Hour })
	quotes := strings.Repeat("'", 1<<19) // each takes five bytes in HTML
	f.pushConfigured("a", "big", "application/vnd.oci.image.config.v1+json",
		`{"os":"linux","config":{"User":"`+quotes+`"}}`, "x")
	put := fsm.RestoreManifest{Repo: "a"}
	var err error
	put.Digest, err = f.nodes[0].state.ResolveTag("a", "big")
	f.must(put.Digest, err)
	for i := range 1000 {
		put.Tags = append(put.Tags, fsm.Tag(fmt.Sprintf("%0128d", i)))
	}
	f.must(f.nodes[0].log.Propose(f.Context(), put))
	server := NewServer(f.nodes[0].api.Handler(), nil)
	server.ConnContext = func(ctx context.Context, c net.Conn) context.Context {
		f.must(nil, c.(*tls.Conn).NetConn().(*limits.BoundedConn).NetConn().(*net.TCPConn).SetWriteBuffer(1))
		return ctx
	}
	address, trust := f.encrypted(server)
	for path, n := range map[string]int{"/a:big": 60, "/api/v1/tags?repository=a": 400} {
		before, busy := heap(), f.busyRequests()
		f.stuckPulls(address, trust, "", path, n)
		eventually(t, func() error {
			now, grown := f.busyRequests()-busy, heap()-before
			if now == 0 || now > n/2 || grown > 100<<20 {
				return fmt.Errorf("%s: %d requests are under way, and the heap grew by %d MiB", path, now, grown>>20)
			}
			return nil
		})
	}
}

// A compressor takes a megabyte. So it must be free before a client reads the answer.
func TestUnreadAnswersHoldNoCompressor(t *testing.T) {
	f := newFixture(t, 1, func(c *Config) { c.UI, c.BodyIdle = true, time.Hour })
	server := NewServer(f.nodes[0].api.Handler(), nil)
	server.ConnContext = func(ctx context.Context, c net.Conn) context.Context {
		f.must(nil, c.(*net.TCPConn).SetWriteBuffer(1))
		return ctx
	}
	lis, err := net.Listen("tcp", "127.0.0.1:0")
	f.must(lis, err)
	go func() { _ = server.Serve(lis) }()
	defer func() { _ = server.Close() }()
	before := heap()
	for i := range 300 {
		conn, err := net.Dial("tcp", lis.Addr().String())
		f.must(conn, err)
		defer func() { _ = conn.Close() }()
		f.must(nil, conn.(*net.TCPConn).SetReadBuffer(1))
		get := func(path string) string {
			return "GET " + path + " HTTP/1.1\r\nHost: localhost\r\nAccept-Encoding: gzip\r\n\r\n"
		}
		short, long := strings.Repeat(get("/healthz"), i%30),
			strings.Repeat(get([]string{"/-/assets/pier.css", "/metrics"}[i%2]), 100)
		_, err = io.WriteString(conn, short+long) // some connections are stuck within an answer, others after it
		f.must(nil, err)
		_, err = conn.Read(make([]byte, 1))
		f.must(nil, err)
	}
	eventually(t, func() error {
		if grown := heap() - before; grown > 60<<20 {
			return fmt.Errorf("the heap grew by %d MiB", grown>>20)
		}
		return nil
	})
}

// Calls of the admin API take little memory while they wait: for the rest of a long request, which is refused if there
// are too many, or for the calls before them. A list of empty entries takes ten times as much when it is decoded.
func TestWaitingCallsAreBounded(t *testing.T) {
	f := newFixture(t, 1, func(c *Config) { c.BodyIdle = time.Hour })
	log := &blockingLog{nodeLog: f.nodes[0].log, open: make(chan struct{})}
	f.renew(f.nodes[0], f.nodes[0].blobs, log)
	defer close(log.open)
	const calls = 400
	for _, c := range []struct{ size, missing, least, most int }{
		{500 << 10, 1, 1, calls / 2}, {30 << 10, 0, calls, calls},
	} {
		body := `{"repository":"a","tags":[{}` + strings.Repeat(",{}", c.size/3) + "]}"
		request := fmt.Sprintf("POST /api/v1/images/delete?repository=a HTTP/1.1\r\nHost: x\r\nContent-Length: %d\r\n\r\n%s",
			len(body)+c.missing, body)
		before, busy := heap(), f.busyRequests()
		for range calls {
			f.dial(f.nodes[0], request)
		}
		eventually(t, func() error {
			now, grown := f.busyRequests()-busy, heap()-before
			if now < c.least || now > c.most || grown > 100<<20 {
				return fmt.Errorf("%d requests are under way, and the heap grew by %d MiB", now, grown>>20)
			}
			return nil
		})
	}
}

// A form stays in memory while its login waits, and many short values take much more memory than their text. So the
// number of values is limited, also if they share a name.
func TestAFormHasFewValues(t *testing.T) {
	t.Parallel()
	f := withAccess(t, 1, nil)
	f.user("root")
	login, kind := "grant_type=password&username=root&password=root%27s-password",
		"Content-Type: application/x-www-form-urlencoded"
	f.want(f.do("POST", "/token", []byte(login+strings.Repeat("&scope=repository:a:pull", request.MaxValues/2)), kind),
		200, "")
	f.want(f.do("POST", "/token", []byte(login+strings.Repeat("&a", 9900)), kind), 400, apierr.Unsupported)
	f.want(f.do("POST", "/token?"+strings.Repeat("a&", 2*request.MaxValues), []byte(login), kind), 400, apierr.Unsupported)
}

// Header fields with the same name count separately, because each of them takes memory.
func TestAHeaderHasFewValues(t *testing.T) {
	t.Parallel()
	f := newFixture(t, 1, nil)
	for n, status := range map[int]int{request.MaxValues / 2: 200, request.MaxValues + 1: 431} {
		r, err := http.NewRequestWithContext(t.Context(), http.MethodGet, f.nodes[0].url+"/v2/", nil)
		f.must(r, err)
		r.Header["A"] = make([]string, n)
		resp, err := f.client.Do(r)
		f.must(resp, err)
		f.must(nil, resp.Body.Close())
		if resp.StatusCode != status {
			t.Errorf("%d fields of one name: %s, not %d", n, resp.Status, status)
		}
	}
}

// Requests with thousands of header fields are refused at once, because they would take much memory while they wait.
func TestManyHeaderFields(t *testing.T) {
	t.Parallel()
	f := newFixture(t, 1, nil)
	fields := make([]string, request.MaxValues+1)
	for i := range fields {
		fields[i] = fmt.Sprintf("X-%d: 1", i)
	}
	f.want(f.do("GET", "/v2/", nil, fields...), 431, apierr.Unsupported)
	f.want(f.do("GET", "/v2/", nil, fields[:request.MaxValues/2]...), 200, "")
	names := strings.ReplaceAll(strings.Join(fields, ","), ": 1", "") // of fields behind the body
	conn := f.dial(f.nodes[0],
		"POST /token HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked\r\nTrailer: "+names+"\r\n\r\n")
	if got := readAll(t, conn); !strings.HasPrefix(got, "HTTP/1.1 431 ") {
		t.Errorf("announced trailers: %s", got)
	}
}

// A client that starts too many uploads loses its own oldest ones. Uploads of other clients continue.
func TestUploadSessionsAreBounded(t *testing.T) {
	t.Parallel()
	f := newFixture(t, 1, func(c *Config) { c.Access.Proxies = mustPrefixes(t, "127.0.0.0/8") })
	n := f.nodes[0]
	begin := func(source string) string {
		got := f.want(f.do("POST", "/v2/a/blobs/uploads/", nil, "X-Forwarded-For: "+source), 202, "")
		return got.Header.Get("Location")
	}
	other, first, last := begin("198.51.100.1"), begin("192.0.2.1"), ""
	for range 3000 {
		last = begin("192.0.2.1")
	}
	if open := n.store.Uploads.Open(); open > 1100 {
		t.Errorf("%d uploads are open", open)
	}
	f.want(f.do("GET", first, nil), 404, apierr.UploadUnknown)
	f.want(f.do("PATCH", last, []byte("x")), 202, "")
	f.want(f.do("PATCH", other, []byte("x")), 202, "")
}

// Log lines have a maximum length, and successful health checks aren't logged.
func TestLogLinesAreShort(t *testing.T) {
	t.Parallel()
	var mu sync.Mutex
	var log bytes.Buffer
	f := newFixture(t, 1, func(c *Config) {
		c.Logger = slog.New(slog.NewJSONHandler(lockedWriter{&mu, &log}, nil))
		c.AccessLog = c.Logger
	})
	long := strings.Repeat("x", 7_000)
	f.nodes[0].log.set(func(l *nodeLog) { l.alone = true })
	for _, path := range []string{"/healthz", "/readyz", "/metrics"} {
		f.want(f.do("GET", path, nil), 200, "")
	}
	f.want(f.do("GET", "/v2/"+long+"%00%ff%0a", nil, "User-Agent: "+long), 400, apierr.NameInvalid)
	f.want(f.do(long, "/v2/", nil), 405, apierr.Unsupported)
	f.want(f.do("GET", "/v2/a/tags/list", nil, "User-Agent: "+strings.Repeat("\xff", 7_000)), 503, apierr.Unavailable)
	eventually(t, func() error {
		mu.Lock()
		defer mu.Unlock()
		if n := strings.Count(log.String(), `"msg":"request"`); n < 3 {
			return fmt.Errorf("%d requests are logged", n)
		}
		return nil
	})
	mu.Lock()
	defer mu.Unlock()
	for line := range strings.Lines(log.String()) {
		if len(line) > 1000 {
			t.Errorf("a line of %d bytes: %.1000s", len(line), line)
		}
		for _, path := range []string{"/healthz", "/readyz", "/metrics"} {
			if strings.Contains(line, path) {
				t.Errorf("a health check is logged: %s", line)
			}
		}
	}
}

// blockingLog counts commands, and applies none until open is closed.
type blockingLog struct {
	*nodeLog
	came atomic.Int32
	open chan struct{}
}

func (l *blockingLog) Propose(ctx context.Context, cmd fsm.Command) (fsm.Answer, error) {
	l.came.Add(1)
	<-l.open
	return l.nodeLog.Propose(ctx, cmd)
}

// fillQueue sends n requests of one client, and then one of another client, while the log applies nothing. The log's
// queue must get as many changes as given, one of them by the other client.
func (f *fixture) fillQueue(n int, queued int32, send func(from string, i int)) {
	f.Helper()
	log := &blockingLog{nodeLog: f.nodes[0].log, open: make(chan struct{})}
	f.renew(f.nodes[0], f.nodes[0].blobs, log)
	var all sync.WaitGroup
	for i := range n {
		all.Go(func() { send("192.0.2.1", i) })
	}
	f.awaitBusy(n)
	all.Go(func() { send("192.0.2.2", n) })
	eventually(f, func() error {
		if came := log.came.Load(); came < queued {
			return fmt.Errorf("%d changes are in the queue", came)
		}
		return nil
	})
	if came := log.came.Load(); came != queued {
		f.Errorf("%d changes are in the queue, want %d, one of them by the other client", came, queued)
	}
	close(log.open)
	all.Wait()
}

// To store a manifest that names thousands of layers takes as long as hundreds of small changes. One client has only
// one of them in the log's queue.
func TestManyLayersDelayNoOthers(t *testing.T) {
	f := newFixture(t, 1, func(c *Config) { c.Access.Proxies = mustPrefixes(t, "127.0.0.0/8") })
	f.fillQueue(10, 2, func(from string, _ int) {
		layers := map[string]int{"192.0.2.1": 1500, "192.0.2.2": 1}[from]
		body := fmt.Appendf(nil, `{"from":%q,"layers":"%s"}`, from, strings.Repeat(someDigest+" ", layers))
		path := "/v2/a/manifests/" + digest.FromBytes(body).String()
		f.want(f.do("PUT", path, body, "Content-Type: application/x", "X-Forwarded-For: "+from), 201, "")
	})
}

// Hundreds of small changes by one client leave room in the log's queue for other clients.
func TestManySmallChanges(t *testing.T) {
	f := newFixture(t, 1, func(c *Config) { c.Access.Proxies = mustPrefixes(t, "127.0.0.0/8") })
	f.fillQueue(200, 33, func(from string, i int) {
		method, body := "POST", strconv.Itoa(i)
		path := "/v2/a/blobs/uploads/?digest=" + digest.FromString(body).String()
		if i%2 == 0 {
			method, body = "PUT", fmt.Sprintf(`{"schemaVersion":2,"manifests":[],"annotations":{"x":"%d"}}`, i)
			path = "/v2/a/manifests/" + digest.FromString(body).String()
		}
		f.want(f.do(method, path, []byte(body), "Content-Type: "+fsm.TypeOCIIndex, "X-Forwarded-For: "+from), 201, "")
	})
}

// Requests with a token don't wait for the password checks of other requests.
func TestLoginsDelayNoTokens(t *testing.T) {
	t.Parallel()
	f := withAccess(t, 1, nil)
	f.user("root")
	token := f.token(f.nodes[0], "root", "repository:a:pull")
	const logins = 200 // more than may wait; each costs a whole bcrypt
	var all, sent sync.WaitGroup
	var done atomic.Int32
	sent.Add(logins)
	ctx, hangUp := context.WithCancel(t.Context())
	defer all.Wait()
	defer hangUp()
	for i := range logins {
		r, err := http.NewRequestWithContext(ctx, "GET", f.nodes[0].url+"/v2/", nil)
		f.must(r, err)
		r.SetBasicAuth("u"+strconv.Itoa(i), "a guess")
		all.Go(func() {
			sent.Done()
			if resp, err := f.client.Do(r); err == nil {
				_ = resp.Body.Close()
			}
			done.Add(1)
		})
	}
	sent.Wait()
	f.awaitBusy(2)
	for range 5 {
		f.want(f.do("GET", "/v2/a/tags/list", nil, "Authorization: Bearer "+token), 404, apierr.NameUnknown)
	}
	if n := done.Load(); n == logins {
		t.Error("requests with a token waited until the last wrong login was checked")
	}
}

// Slow token requests from many addresses take all places, but make room for other clients.
func TestSlowFormsMakeRoom(t *testing.T) {
	f := withAccess(t, 1, func(c *Config) { c.MaxInFlight, c.Access.Proxies = 16, mustPrefixes(t, "127.0.0.0/8") })
	f.nodes[0].api.requests.Patience = 100 * time.Millisecond
	f.user("root")
	for i := range 32 {
		f.dial(f.nodes[0], fmt.Sprintf("POST /token HTTP/1.1\r\nHost: x\r\nX-Forwarded-For: 192.0.2.%d\r\n"+
			"Content-Type: application/x-www-form-urlencoded\r\nContent-Length: 100\r\n\r\ngrant_type=", i))
	}
	f.awaitBusy(16) // the first ones may have made room already
	const other = "X-Forwarded-For: 198.51.100.1"
	f.want(f.do("GET", "/token", nil, "Authorization: "+basic(f, "root"), other), 200, "")
	form := []byte("grant_type=password&username=root&password=root's-password")
	f.want(f.do("POST", "/token", form, "Content-Type: application/x-www-form-urlencoded", other), 200, "")
}

// The log says why clients behind a proxy that isn't in trusted-proxies are refused.
func TestProxyHint(t *testing.T) {
	t.Parallel()
	var mu sync.Mutex
	var log bytes.Buffer
	f := withAccess(t, 1, func(c *Config) { c.Logger = slog.New(slog.NewTextHandler(&locked{mu: &mu, w: &log}, nil)) })
	f.user("root")
	guess := func(times int, more ...string) {
		for range times {
			f.do("GET", "/v2/", nil, append(more, "Authorization: "+basic(f, "nobody"))...)
		}
	}
	const forwarded = "X-Forwarded-For: 192.0.2.1"
	guess(1, forwarded) // one failure isn't delayed yet
	guess(12)           // without a proxy
	mu.Lock()
	if log.Len() != 0 {
		t.Errorf("logged without a reason: %s", log.String())
	}
	mu.Unlock()
	guess(12, forwarded)
	mu.Lock()
	defer mu.Unlock()
	if n := strings.Count(log.String(), "trusted-proxies"); n != 1 {
		t.Errorf("the hint is logged %d times: %s", n, log.String())
	}
}

// docker login doesn't show why a login without HTTPS is refused, so the log does.
func TestProxyHintForLogins(t *testing.T) {
	t.Parallel()
	var mu sync.Mutex
	var log bytes.Buffer
	f := withAccess(t, 1, func(c *Config) {
		c.Access.RequireHTTPS = true
		c.Logger = slog.New(slog.NewTextHandler(&locked{mu: &mu, w: &log}, nil))
	})
	f.user("root")
	f.want(f.do("GET", "/v2/", nil, "X-Forwarded-For: 192.0.2.1"), 426, apierr.Denied)
	f.want(f.do("GET", "/v2/", nil), 401, apierr.Unauthorized)
	mu.Lock()
	defer mu.Unlock()
	if n := strings.Count(log.String(), "trusted-proxies"); n != 1 {
		t.Errorf("the hint is logged %d times: %s", n, log.String())
	}
}

type locked struct {
	mu *sync.Mutex
	w  *bytes.Buffer
}

func (l *locked) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.w.Write(p)
}

// A push that waits long for copies ends when other clients need its place, also if its client has already sent the
// beginning of another request. The connection can still be used.
func TestLongPushesMakeRoom(t *testing.T) {
	t.Parallel()
	f := newFixture(t, 2, func(c *Config) {
		c.MaxInFlight, c.QueueWait, c.Access.Proxies = 1, time.Second, mustPrefixes(t, "127.0.0.0/8")
	})
	n := f.nodes[0]
	n.api.requests.Patience = 100 * time.Millisecond
	config := []byte("{}")
	f.pushBlob(n, "a", config)
	f.nodes[1].down()
	f.slowPeer(f.nodes[1].id)
	m := image("", config)
	push := fmt.Sprintf("PUT /v2/a/manifests/t HTTP/1.1\r\nHost: x\r\n%s\r\nContent-Length: %d\r\n\r\n%s",
		typeManifest, len(m), m)
	const next = "GET /v2/ HTTP/1.1\r\nHost: x\r\n\r\n"
	for _, early := range []int{0, 1} {
		conn := f.dial(n, push+next[:early])
		answers := bufio.NewReader(conn)
		ended := make(chan int, 2)
		read := func() {
			resp, err := http.ReadResponse(answers, nil)
			if err != nil {
				t.Error(err)
				ended <- 0
				return
			}
			_, _ = io.Copy(io.Discard, resp.Body)
			ended <- resp.StatusCode
		}
		go read()
		eventually(t, func() error {
			f.do("GET", "/v2/", nil, "X-Forwarded-For: 192.0.2.7")
			select {
			case status := <-ended:
				if status != 503 {
					t.Errorf("the push got %d", status)
				}
				return nil
			default:
				return errors.New("the push is still waiting")
			}
		})
		_, err := io.WriteString(conn, next[early:])
		f.must(nil, err)
		if read(); <-ended != 200 {
			t.Error("the next request on the connection failed")
		}
	}
}

// slowPeer replaces a node by one that never finishes its copies.
func (f *fixture) slowPeer(id fsm.NodeID) {
	f.Helper()
	protocols := new(http.Protocols)
	protocols.SetUnencryptedHTTP2(true)
	server := &http.Server{Protocols: protocols, Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		_, _ = io.WriteString(w, "growing\n")
		_ = http.NewResponseController(w).Flush()
		<-r.Context().Done()
	})}
	lis := f.listen()
	f.setPeer(id, lis.Addr().String())
	go func() { _ = server.Serve(lis) }()
	f.Cleanup(func() { _ = server.Close() })
}

// While a push waits for copies, what its manifest names takes many times the manifest's size.
func TestWaitingPushesAreBounded(t *testing.T) {
	f := newFixture(t, 3, func(c *Config) { c.BodyIdle = time.Hour })
	var body strings.Builder
	for i := range 1000 {
		fmt.Fprintf(&body, "%q,", f.pushBlob(f.nodes[0], "a", fmt.Append(nil, i)))
	}
	for _, n := range f.nodes[1:] {
		n.down()
	}
	before := heap()
	const pushes = 400
	for i := range pushes {
		text := fmt.Sprintf(`{"n":%d,"a":[%s0]}`, i, body.String())
		f.dial(f.nodes[0],
			fmt.Sprintf("PUT /v2/a/manifests/t%d HTTP/1.1\r\nHost: x\r\nContent-Type: x/y\r\nContent-Length: %d\r\n\r\n%s",
				i, len(text), text))
	}
	f.awaitBusy(pushes / 2)
	if grown := heap() - before; grown > 100<<20 {
		t.Errorf("the heap grew by %d MiB", grown>>20)
	}
}

package api_test

import (
	"bufio"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"

	"pier/api"
	"pier/api/apierr"
	"pier/api/request"
	"pier/fsm"
	"pier/internal/model"
	"pier/internal/oci"
	"pier/test/kit/apitest"
	"pier/test/kit/bubble"
	"pier/test/kit/faultnet"
	"pier/test/kit/image"
	"pier/test/kit/tier"
)

// startUnreadPulls sends n GET requests for path on separate connections, and doesn't read the answers.
func startUnreadPulls(f *apitest.Fixture, address string, trust *tls.Config, source, path string, n int) {
	f.Helper()
	for range n {
		conn, err := f.Net.Dial(f.Context(), address)
		f.Must(conn, err)
		f.Cleanup(func() { _ = conn.Close() })
		// The small read buffer still has enough space for an error response.
		f.Must(nil, conn.(*faultnet.Conn).SetReadBuffer(16<<10))
		_, err = fmt.Fprintf(tls.Client(conn, trust), "GET %s HTTP/1.1\r\nHost: x\r\nX-Forwarded-For: %s\r\n\r\n",
			path, source)
		f.Must(nil, err)
	}
}

// bigManifest pushes a manifest of about size bytes and returns its path.
func bigManifest(f *apitest.Fixture, size int) string {
	f.Helper()
	body := image.Index{Annotations: image.Note(strings.Repeat("x", size-150))}.Build().Body
	f.Want(f.Do("PUT", "/v2/a/manifests/big", body, "Content-Type: "+oci.TypeOCIIndex), 201, "")
	return "/v2/a/manifests/" + digest.FromBytes(body).String()
}

// Stalled pulls from 40 addresses don't block other clients.
func TestStalledPullsDontBlockOtherClients(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		f := apitest.New(t, 1, func(c *api.Config) {
			c.MaxInFlight, c.Access.Proxies = 64, apitest.Prefixes("127.0.0.0/8")
		})
		path := bigManifest(f, oci.MaxManifest)
		address, trust := serveTLS(f, api.NewServer(f.Nodes[0].API.Handler(), nil))
		for i := range 40 {
			startUnreadPulls(f, address, trust, fmt.Sprint("192.0.2.", i), path, 10)
		}
		f.AwaitBusy(64)
		for i := range 20 {
			f.Want(f.Do("GET", path, nil, fmt.Sprint("X-Forwarded-For: 198.51.100.", i)), 200, "")
		}
	})
}

// 400 pulls of a large manifest by a client that doesn't read them take a limited amount of memory. Another client can
// still pull the manifest.
func TestUnreadManifestsAreBounded(t *testing.T) {
	tier.Full(t)

	bubble.Serial(t, func(t *testing.T) {
		f := apitest.New(t, 1, apitest.TrustProxies)
		path := bigManifest(f, oci.MaxManifest)
		address, trust := serveTLS(f, api.NewServer(f.Nodes[0].API.Handler(), nil))
		before := apitest.Heap()
		startUnreadPulls(f, address, trust, "192.0.2.1", path, 400)
		f.AwaitBusy(400)
		f.Want(f.Do("GET", path, nil, "X-Forwarded-For: 198.51.100.1"), 200, "")
		if grown := apitest.Heap() - before; grown > 300<<20 {
			t.Errorf("the heap grew by %d MiB, want at most 300", grown>>20)
		}
	})
}

// A client requests many web pages and long lists, and never reads the responses. The node must limit the memory for
// these responses by refusing the excess requests.
func TestUnreadAnswersAreBounded(t *testing.T) {
	tier.Full(t)

	for path, n := range map[string]int{"/a:big": 60, "/api/v1/tags?repository=a": 400} {
		bubble.Serial(t, func(t *testing.T) {
			f := apitest.New(t, 1, func(c *api.Config) { c.UI = true })
			quotes := strings.Repeat("'", 1<<19) // Each quote takes five bytes when it is escaped in HTML.
			f.PushConfigured("a", "big", "application/vnd.oci.image.config.v1+json",
				`{"os":"linux","config":{"User":"`+quotes+`"}}`, "x")

			put := fsm.RestoreManifest{Repo: "a"}
			var err error
			put.Digest, err = f.Nodes[0].State.ResolveTag("a", "big")
			f.Must(put.Digest, err)
			for i := range 1000 {
				put.Tags = append(put.Tags, oci.Tag(fmt.Sprintf("%0128d", i)))
			}
			f.Propose(put)

			address, trust := serveTLS(f, api.NewServer(f.Nodes[0].API.Handler(), nil))
			before := apitest.Heap()
			startUnreadPulls(f, address, trust, "", path, n)
			// Wait until the responses that are queued for memory have timed out.
			time.Sleep(15 * time.Second)

			now, grown := f.BusyRequests(), apitest.Heap()-before
			if now == 0 || now > n/2 || grown > 100<<20 {
				t.Errorf("%s: %d requests are in flight and the heap grew by %d MiB, want 1 to %d and at most 100 MiB",
					path, now, grown>>20, n/2)
			}
		})
	}
}

// Clients request compressed responses and don't read them. The heap must stay small: a gzip compressor takes a
// megabyte, so the node must release it without waiting for the client.
func TestUnreadAnswersHoldNoCompressor(t *testing.T) {
	tier.Full(t)

	bubble.Serial(t, func(t *testing.T) {
		f := apitest.New(t, 1, func(c *api.Config) { c.UI = true })

		before := apitest.Heap()
		for i := range 300 {
			conn := f.Dial(f.Nodes[0], "")
			f.Must(nil, conn.(*faultnet.Conn).SetReadBuffer(1))

			get := func(path string) string {
				return "GET " + path + " HTTP/1.1\r\nHost: localhost\r\nAccept-Encoding: gzip\r\n\r\n"
			}
			short, long := strings.Repeat(get("/healthz"), i%30),
				strings.Repeat(get([]string{"/-/assets/pier.css", "/metrics"}[i%2]), 100)
			// Some connections stall in the middle of a response, and others after a complete one.
			_, err := io.WriteString(conn, short+long)
			f.Must(nil, err)
			_, err = conn.Read(make([]byte, 1))
			f.Must(nil, err)
		}

		time.Sleep(time.Second)
		if grown := apitest.Heap() - before; grown > 60<<20 {
			t.Errorf("the heap grew by %d MiB, want at most 60", grown>>20)
		}
	})
}

// Header fields with the same name count separately toward the limit on fields, because each of them takes memory.
func TestRepeatedHeaderFieldsAreLimited(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.New(t, 1, nil)
		for n, status := range map[int]int{request.MaxValues / 2: 200, request.MaxValues + 1: 431} {
			r, err := http.NewRequestWithContext(t.Context(), http.MethodGet, f.Nodes[0].URL+"/v2/", nil)
			f.Must(r, err)
			r.Header["A"] = make([]string, n)
			resp, err := f.Client.Do(r)
			f.Must(resp, err)
			f.Must(nil, resp.Body.Close())
			if resp.StatusCode != status {
				t.Errorf("status with %d header fields of the same name = %s, want %d", n, resp.Status, status)
			}
		}
	})
}

// Requests with thousands of header fields are refused at once, because they would take much memory while they wait.
func TestRequestsWithTooManyHeaderFieldsAreRefused(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.New(t, 1, nil)
		fields := make([]string, request.MaxValues+1)
		for i := range fields {
			fields[i] = fmt.Sprintf("X-%d: 1", i)
		}
		f.Want(f.Do("GET", "/v2/", nil, fields...), 431, apierr.Unsupported)
		f.Want(f.Do("GET", "/v2/", nil, fields[:request.MaxValues/2]...), 200, "")
		names := strings.ReplaceAll(strings.Join(fields, ","), ": 1", "") // the names of trailer fields
		conn := f.Dial(f.Nodes[0],
			"POST /token HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked\r\nTrailer: "+names+"\r\n\r\n")
		if got := apitest.ReadAll(t, conn); !strings.HasPrefix(got, "HTTP/1.1 431 ") {
			t.Errorf("response to too many announced trailers = %s, want 431", got)
		}
	})
}

// Log lines have a maximum length, and successful health checks aren't logged.
func TestLogLinesAreShort(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		var log apitest.Buffer
		f := apitest.New(t, 1, func(c *api.Config) {
			c.Logger = slog.New(slog.NewJSONHandler(&log, nil))
			c.AccessLog = c.Logger
		})

		long := strings.Repeat("x", 7_000)
		f.Nodes[0].Log.SetAlone(true)
		for _, path := range []string{"/healthz", "/readyz", "/metrics"} {
			f.Want(f.Do("GET", path, nil), 200, "")
		}

		f.Want(f.Do("GET", "/v2/"+long+"%00%ff%0a", nil, "User-Agent: "+long), 400, apierr.NameInvalid)
		f.Want(f.Do(long, "/v2/", nil), 405, apierr.Unsupported)
		f.Want(f.Do("GET", "/v2/a/tags/list", nil, "User-Agent: "+strings.Repeat("\xff", 7_000)), 503, apierr.Unavailable)

		apitest.Eventually(t, func() error {
			if n := strings.Count(log.String(), `"msg":"request"`); n < 3 {
				return fmt.Errorf("%d requests are logged, want at least 3", n)
			}
			return nil
		})

		for line := range strings.Lines(log.String()) {
			if len(line) > 1000 {
				t.Errorf("a log line has %d bytes, want at most 1000: %.1000s", len(line), line)
			}
			for _, path := range []string{"/healthz", "/readyz", "/metrics"} {
				if strings.Contains(line, path) {
					t.Errorf("the log has the line %s, want no lines for successful health checks", line)
				}
			}
		}
	})
}

// Slow token requests from many addresses occupy all request slots, but are evicted when other clients need one.
func TestSlowTokenRequestsAreEvicted(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.WithAccess(t, 1, func(c *api.Config) {
			c.MaxInFlight, c.Access.Proxies = 16,
				apitest.Prefixes("127.0.0.0/8")
		})
		f.User("root")
		for i := range 32 {
			f.Dial(f.Nodes[0], fmt.Sprintf("POST /token HTTP/1.1\r\nHost: x\r\nX-Forwarded-For: 192.0.2.%d\r\n"+
				"Content-Type: application/x-www-form-urlencoded\r\nContent-Length: 100\r\n\r\ngrant_type=", i))
		}
		f.AwaitBusy(16) // the first requests may already have been evicted
		const other = "X-Forwarded-For: 198.51.100.1"
		f.Want(f.Do("GET", "/token", nil, f.As("root"), other), 200, "")
		form := []byte("grant_type=password&username=root&password=root's-password")
		f.Want(f.Do("POST", "/token", form, "Content-Type: application/x-www-form-urlencoded", other), 200, "")
	})
}

// The log says why clients behind a proxy that isn't in trusted-proxies are refused.
func TestLogHintsAtUntrustedProxy(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		var log apitest.Buffer
		f := apitest.WithAccess(t, 1, func(c *api.Config) { c.Logger = slog.New(slog.NewTextHandler(&log, nil)) })
		f.User("root")

		guess := func(times int, more ...string) {
			for range times {
				f.Do("GET", "/v2/", nil, append(more, f.As("nobody"))...)
			}
		}
		const forwarded = "X-Forwarded-For: 192.0.2.1"

		guess(1, forwarded) // A single failed login isn't rate-limited yet.
		guess(12)           // These failed logins don't come through a proxy.
		if strings.Contains(log.String(), "trusted-proxies") {
			t.Errorf("the trusted-proxies hint was logged although no proxied client was rate-limited: %s", log.String())
		}

		guess(12, forwarded)
		if n := strings.Count(log.String(), "trusted-proxies"); n != 1 {
			t.Errorf("the trusted-proxies hint was logged %d times, want once: %s", n, log.String())
		}
	})
}

// When a node refuses a login without HTTPS, it logs a hint about the trusted-proxies setting, because docker login
// doesn't show the reason to the user.
func TestRefusedPlaintextLoginLogsAProxyHint(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		var log apitest.Buffer
		f := apitest.WithAccess(t, 1, func(c *api.Config) {
			c.Access.RequireHTTPS = true
			c.Logger = slog.New(slog.NewTextHandler(&log, nil))
		})
		f.User("root")
		f.Want(f.Do("GET", "/v2/", nil, "X-Forwarded-For: 192.0.2.1"), 426, apierr.Denied)
		f.Want(f.Do("GET", "/v2/", nil), 401, apierr.Unauthorized)
		if n := strings.Count(log.String(), "trusted-proxies"); n != 1 {
			t.Errorf("the trusted-proxies hint was logged %d times, want once: %s", n, log.String())
		}
	})
}

// A push that waits a long time for replication is aborted when other clients need its slot, even if its client has
// already begun to send another request. The connection stays usable.
func TestPushesWaitingForReplicasAreEvicted(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.New(t, 2, func(c *api.Config) {
			c.MaxInFlight, c.Access.Proxies = 1, apitest.Prefixes("127.0.0.0/8")
		})
		n := f.Nodes[0]
		config := []byte("{}")
		f.PushBlob(n, "a", config)

		f.Nodes[1].Down()
		replaceWithHangingPeer(f, f.Nodes[1].ID)

		m := apitest.Image("", config)
		push := fmt.Sprintf("PUT /v2/a/manifests/t HTTP/1.1\r\nHost: x\r\n%s\r\nContent-Length: %d\r\n\r\n%s",
			apitest.TypeManifest, len(m), m)
		const next = "GET /v2/ HTTP/1.1\r\nHost: x\r\n\r\n"

		for _, early := range []int{0, 1} {
			conn := f.Dial(n, push+next[:early])
			answers := bufio.NewReader(conn)
			ended := make(chan int, 2)

			read := func() {
				resp, err := http.ReadResponse(answers, nil)
				if err != nil {
					t.Errorf("reading the response failed: %v", err)
					ended <- 0
					return
				}
				_, _ = io.Copy(io.Discard, resp.Body)
				ended <- resp.StatusCode
			}

			go read()
			apitest.Eventually(t, func() error {
				f.Do("GET", "/v2/", nil, "X-Forwarded-For: 192.0.2.7")
				select {
				case status := <-ended:
					if status != 503 {
						t.Errorf("status of the evicted push = %d, want 503", status)
					}
					return nil
				default:
					return errors.New("the push is still waiting")
				}
			})

			_, err := io.WriteString(conn, next[early:])
			f.Must(nil, err)
			if read(); <-ended != 200 {
				t.Error("the next request on the evicted push's connection failed, want status 200")
			}
		}
	})
}

// replaceWithHangingPeer replaces a node with one that never finishes replicating a blob.
func replaceWithHangingPeer(f *apitest.Fixture, id model.NodeID) {
	f.Helper()
	growing := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		_, _ = io.WriteString(w, "growing\n")
		_ = http.NewResponseController(w).Flush()
		<-r.Context().Done()
	})
	f.SetPeer(id, f.Serve(&http.Server{Protocols: apitest.PeerProtocols(), Handler: growing}, f.Listen()).Address())
}

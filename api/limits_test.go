package api_test

import (
	"bufio"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"

	"pier/api"
	"pier/api/apierr"
	"pier/api/request"
	"pier/internal/oci"
	"pier/test/kit/apitest"
	"pier/test/kit/bubble"
	"pier/test/kit/faultnet"
	"pier/test/kit/tier"
)

// Clients may be slow. If one machine is slow on all its connections, other clients are still served, and so are the
// small requests of that machine.
func TestSlowClientsDontBlockOthers(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.New(t, 1, func(c *api.Config) {
			c.MaxInFlight, c.Resources.Files = 2, 128
			c.Access.Proxies = apitest.Prefixes("127.0.0.0/8")
		})
		n := f.Nodes[0]
		large := "/v2/a/blobs/" + f.PushBlob(n, "a", apitest.RandomBytes(1<<20)).String()

		for range 64 {
			f.Dial(n, "PUT "+f.Begin(n, "a", "")+"?digest="+string(digest.FromString("x"))+
				" HTTP/1.1\r\nHost: x\r\nX-Forwarded-For: 192.0.2.1\r\nContent-Length: 100000\r\n\r\nx")
		}
		time.Sleep(time.Second)

		f.Want(f.Do("GET", "/v2/", nil, "X-Forwarded-For: 192.0.2.1"), 200, "")
		f.Want(f.Do("GET", large, nil, "X-Forwarded-For: 192.0.2.2"), 200, "")
		if u := n.API.Transfers().Usage(); u.Used != 32 || u.Ended != 0 {
			t.Errorf("usage of the transfer pool = %+v, want 32 used and none ended", u)
		}
	})
}

// slowFleet is a node with a group of clients that download a blob at the documented minimum speed. The node allows 24
// connections, and queues 6 more. One client may use 16 connections for transfers.
type slowFleet struct {
	sync.WaitGroup
	server  *apitest.Node
	refused atomic.Int64
}

func newSlowFleet(f *apitest.Fixture, clients int, each time.Duration) *slowFleet {
	const speed = 4 << 10
	seconds := int(each / time.Second)
	d := f.PushBlob(f.Nodes[0], "a", apitest.RandomBytes(seconds*speed))
	fleet := &slowFleet{server: f.Serve(f.Nodes[0].API.Server(f.Listen(), nil))}

	for i := range clients {
		// The first 24 clients share an address, and each further one has its own.
		conn := dialFrom(f, fleet.server, max(0, i-23), "")
		f.Must(nil, conn.(*faultnet.Conn).SetReadBuffer(16<<10))
		f.Must(fmt.Fprintf(conn, "GET /v2/a/blobs/%s HTTP/1.1\r\nHost: x\r\n\r\n", d))

		fleet.Go(func() {
			resp, err := http.ReadResponse(bufio.NewReader(conn), nil)
			if err == nil && resp.StatusCode == http.StatusTooManyRequests {
				fleet.refused.Add(1)
				return
			}

			for i := 0; i < seconds && err == nil; i++ {
				time.Sleep(time.Second)
				_, err = io.CopyN(io.Discard, resp.Body, speed)
			}
			if err != nil {
				f.Errorf("a slow download failed: %v, want it to finish", err)
			}
		})
	}

	return fleet
}

// lowerFileLimit lowers the node's limit of open files, and with it the number of connections.
func lowerFileLimit(c *api.Config) { c.Resources.Files = 64 }

// Slow downloads take all of the node's transfer slots. All of them must succeed, including those that had to wait for
// a slot or a connection.
func TestSlowDownloadsAreNotEnded(t *testing.T) {
	for clients, each := range map[int]time.Duration{24: 6 * time.Minute, 100: 50 * time.Second} {
		t.Run(fmt.Sprint(clients, " clients"), func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				fleet := newSlowFleet(apitest.New(t, 1, lowerFileLimit), clients, each)
				fleet.Wait()
				if n := fleet.refused.Load(); n > 0 {
					t.Errorf("%d clients were refused, want none", n)
				}
			})
		})
	}
}

// If long transfers hold all connections, a transfer that is still waiting is refused so that a new client can connect.
func TestWaitingTransfersMakeRoom(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.New(t, 1, lowerFileLimit)
		fleet := newSlowFleet(f, 24, 3*time.Minute)
		time.Sleep(time.Minute + time.Second)
		for range 3 {
			began := time.Now()
			got := apitest.ReadAll(t, f.Dial(fleet.server, "GET /v2/ HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n"))
			if !strings.HasPrefix(got, "HTTP/1.1 200 ") || time.Since(began) > time.Second {
				t.Errorf("after %v, a new client got %q, want 200 within a second", time.Since(began), got)
			}
			time.Sleep(time.Second)
		}
		fleet.Wait()
		if n := fleet.refused.Load(); n != 1 {
			t.Errorf("%d clients were refused, want 1", n)
		}
	})
}

// An authenticated client's requests count against its account's share of the pool, whatever address they come from.
func TestRequestLimitAppliesPerAccount(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.WithAccess(t, 1, func(c *api.Config) {
			c.MaxInFlight, c.Access.Proxies = 4, apitest.Prefixes("127.0.0.0/8")
		})
		f.User("root")
		f.User("alice")
		for range 2 {
			f.Must(f.Nodes[0].API.Requests().Acquire(t.Context(), "@alice", 1, nil))
		}
		f.Want(f.Do("GET", "/v2/", nil, f.As("alice"), "X-Forwarded-For: 192.0.2.1"), 503, apierr.Unavailable)
		f.Want(f.Do("GET", "/v2/", nil, f.As("root"), "X-Forwarded-For: 192.0.2.1"), 200, "")
	})
}

// Requests beyond MaxInFlight wait in a queue. When it is full, they get a 429 with Retry-After. /healthz always
// answers.
func TestRequestsBeyondTheInFlightLimitAreQueuedOrRefused(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.New(t, 1, func(c *api.Config) { c.MaxInFlight = 1 })
		requests := f.Nodes[0].API.Requests()
		requests.Queue = 1
		lease, err := requests.Acquire(t.Context(), "elsewhere", 1, idleHolder(-1))
		f.Must(lease, err)
		answers := make(chan apitest.Answer, 2)
		for range cap(answers) {
			go func() { answers <- f.Do("GET", "/v2/", nil) }()
		}
		f.WantHeader(f.Want(<-answers, 429, apierr.TooManyRequests), "Retry-After: 5")
		f.Want(f.Do("GET", "/healthz", nil), 200, "")
		lease.Release()
		f.Want(<-answers, 200, "")
	})
}

// idleHolder is a limits.Holder with a fixed idle time.
type idleHolder time.Duration

func (i idleHolder) Idle(time.Time) time.Duration { return time.Duration(i) }

func (idleHolder) End() {}

// At the connection limit, a new connection evicts an idle keep-alive connection, but never one with a running request.
func TestIdleConnectionsMakeRoom(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.New(t, 1, nil)
		crowded := f.Serve(api.NewServer(f.Nodes[0].API.Handler(), nil), api.Limit(f.Listen(), 8, false))

		busy := f.Dial(crowded,
			"PATCH "+f.Begin(f.Nodes[0], "a", "")+" HTTP/1.1\r\nHost: x\r\nConnection: close\r\nContent-Length: 2\r\n\r\n1")
		// Wait until the node has started to handle the request.
		apitest.Eventually(t, func() error {
			if n := f.BusyRequests(); n != 1 {
				return fmt.Errorf("%d requests are in flight, want 1", n)
			}
			return nil
		})

		silent := f.Dial(crowded, "")
		for range 10 {
			conn := f.Dial(crowded, "GET /v2/ HTTP/1.1\r\nHost: x\r\n\r\n")
			resp, err := http.ReadResponse(bufio.NewReader(conn), nil)
			f.Must(resp, err)
			if resp.StatusCode != 200 {
				t.Errorf("status on a new connection at the limit = %s, want 200", resp.Status)
			}
		}

		f.Must(io.WriteString(silent, "GET /v2/ HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n"))
		if got := apitest.ReadAll(t, silent); !strings.HasPrefix(got, "HTTP/1.1 200 ") {
			t.Errorf("the first request on a so far unused connection got %q, want 200", got)
		}

		_, err := io.WriteString(busy, "2")
		f.Must(nil, err)
		if got := apitest.ReadAll(t, busy); !strings.HasPrefix(got, "HTTP/1.1 202 ") {
			t.Errorf("response to the upload that was running at the connection limit = %q, want 202", got)
		}
	})
}

// The whole header must arrive within a time limit, even if the client keeps sending.
func TestSlowHeaderTimesOut(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.New(t, 1, nil)
		conn := f.Dial(f.Nodes[0], "GET /v2/ HTTP/1.1\r\nX-Endless: ")
		for began := time.Now(); time.Since(began) < api.HeaderTimeout+5*time.Second; time.Sleep(time.Second) {
			if _, err := conn.Write([]byte("x")); err != nil {
				return
			}
		}
		t.Error("the connection is still open after the header timeout, want it closed")
	})
}

// A body that arrives too slowly gets a 408. The upload can continue.
func TestSlowBodyTimesOut(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.New(t, 1, nil)
		loc := f.Begin(f.Nodes[0], "a", "")
		conn := f.Dial(f.Nodes[0], "PATCH "+loc+" HTTP/1.1\r\nHost: x\r\nContent-Length: 100000\r\n\r\n")

		var work sync.WaitGroup
		defer work.Wait()
		stop := make(chan struct{})
		defer close(stop)

		work.Go(func() {
			tick := time.NewTicker(time.Second)
			defer tick.Stop()
			for {
				select {
				case <-stop:
					return
				case <-tick.C:
				}
				if _, err := conn.Write([]byte("x")); err != nil {
					return
				}
			}
		})

		time.Sleep(request.BodyIdle)
		if got := apitest.ReadAll(t, conn); !strings.HasPrefix(got, "HTTP/1.1 408 ") || !strings.Contains(got,
			apierr.UploadInvalid) {
			t.Errorf("response to a slow body = %s, want 408 with %s", got, apierr.UploadInvalid)
		}

		f.Want(f.Do("PATCH", loc, []byte("more")), 202, "")
	})
}

// A request body may take any total time, as long as its bytes keep arriving fast enough.
func TestSteadyBodyHasNoOverallTimeout(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.New(t, 1, nil)
		r, w := io.Pipe()
		var work sync.WaitGroup
		defer work.Wait()
		defer func() { _ = r.Close() }()
		work.Go(func() {
			for range 30 {
				time.Sleep(50 * time.Second)
				_, _ = w.Write(make([]byte, 1<<10))
			}
			_ = w.Close()
		})
		a := f.Do("PATCH", f.Begin(f.Nodes[0], "a", ""), io.Reader(r))
		f.WantHeader(f.Want(a, 202, ""), fmt.Sprintf("Range: 0-%d", 30<<10-1))
	})
}

// If a client stops reading, its connection and the blob's file are closed.
func TestStalledDownloadIsClosed(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		f := apitest.New(t, 1, nil)
		d := f.PushBlob(f.Nodes[0], "a", apitest.RandomBytes(64<<20))
		conn := f.Dial(f.Nodes[0], "GET /v2/a/blobs/"+d.String()+" HTTP/1.1\r\nHost: x\r\n\r\n")
		if _, err := io.ReadFull(conn, make([]byte, 1)); err != nil {
			t.Fatal(err)
		}
		time.Sleep(request.BodyIdle)
		f.Nodes[0].AwaitClosedFiles()
		if n, _ := io.Copy(io.Discard, conn); n >= 64<<20 {
			t.Error("a stalled client received the whole blob, want its connection closed")
		}
	})
}

func TestServerLimitsHeaderSizeAndTime(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.New(t, 1, nil)
		conn := f.Dial(f.Nodes[0], "")
		// Write errors are ignored, because the server may respond and disconnect before the whole header is sent.
		_, _ = io.WriteString(conn, "GET /v2/ HTTP/1.1\r\nHost: x\r\nX-Large: "+strings.Repeat("x", 1<<20)+"\r\n\r\n")
		if got := apitest.ReadAll(t, conn); !strings.HasPrefix(got, "HTTP/1.1 431 ") {
			t.Errorf("response to a header of 1 MB: %.200s, want 431", got)
		}
		s := api.NewServer(http.NotFoundHandler(), slog.New(slog.DiscardHandler))
		if s.ReadHeaderTimeout == 0 || s.IdleTimeout == 0 || s.ReadTimeout != 0 || s.WriteTimeout != 0 {
			t.Errorf("timeouts: header %v, idle %v, read %v, write %v, want only the first two set",
				s.ReadHeaderTimeout, s.IdleTimeout, s.ReadTimeout, s.WriteTimeout)
		}
	})
}

// Five hundred uploads that stall don't stop other pushes and pulls, and can be finished.
func TestStalledUploadsDontBlockOtherRequests(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		f := apitest.New(t, 1, nil)
		n := f.Nodes[0]
		content := strings.Repeat("p", 1000)
		d := digest.FromString(content)

		conns := make([]net.Conn, 500)
		for i := range conns {
			loc := f.Begin(n, fmt.Sprintf("many/%d", i), "")
			conns[i] = f.Dial(n, "PUT "+loc+"?digest="+d.String()+
				" HTTP/1.1\r\nHost: x\r\nConnection: close\r\nContent-Length: 1000\r\n\r\n"+content[:500])
		}

		apitest.Eventually(t, func() error {
			if held := f.BusyRequests(); held != len(conns) {
				return fmt.Errorf("%d of %d requests are under way", held, len(conns))
			}
			return nil
		})

		m, _ := f.PushImage(n, "other", "t", "")
		f.Want(f.Do("GET", "/v2/other/manifests/"+m.String(), nil), 200, "")
		f.Want(f.Do("GET", "/v2/other/tags/list", nil), 200, "")

		for _, conn := range conns {
			_, err := io.WriteString(conn, content[500:])
			f.Must(nil, err)
		}
		for _, conn := range conns {
			if got := apitest.ReadAll(t, conn); !strings.HasPrefix(got, "HTTP/1.1 201 ") {
				t.Fatalf("response to a stalled push that was then completed = %s, want 201", got)
			}
		}

		f.WantBlob(n, "many/499", []byte(content), d)
	})
}

// Clients disconnect at many points of a request. No goroutine, open file (the fixture checks both) or temporary file
// may be left, and no request may be answered with a 5xx.
func TestClientDisconnectsLeakNothing(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		var log apitest.Buffer
		f := apitest.New(t, 2, func(c *api.Config) {
			c.Logger = slog.New(slog.NewTextHandler(&log, &slog.HandlerOptions{Level: slog.LevelWarn}))
		})

		n := f.Nodes[0]
		config := []byte("{}")
		f.PushBlob(n, "a", config)
		m := string(apitest.Image("", config))
		content := strings.Repeat("c", 4000)
		d := digest.FromString(content)
		stored := f.PushBlob(n, "a", apitest.RandomBytes(1<<20))
		local, remote := f.Begin(n, "a", ""), f.Begin(f.Nodes[1], "a", "")

		const host = " HTTP/1.1\r\nHost: x\r\n"
		sized := "Content-Length: 4000\r\n\r\n" + content
		chunked := "Transfer-Encoding: chunked\r\n\r\nfa0\r\n" + content + "\r\n0\r\n\r\n"
		manifest := fmt.Sprintf("Content-Type: %s\r\nContent-Length: %d\r\n\r\n%s", oci.TypeOCIManifest, len(m), m)

		for name, request := range map[string]string{
			"whole":     "POST /v2/a/blobs/uploads/?digest=" + d.String() + host + sized,
			"patch":     "PATCH " + local + host + sized,
			"chunked":   "PATCH " + local + host + chunked,
			"relayed":   "PATCH " + remote + host + sized,
			"final":     "PUT " + remote + "?digest=" + d.String() + host + sized,
			"manifest":  "PUT /v2/a/manifests/t" + host + manifest,
			"blob":      "GET /v2/a/blobs/" + stored.String() + host + "\r\n",
			"range":     "GET /v2/a/blobs/" + stored.String() + host + "Range: bytes=100-\r\n\r\n",
			"streamed":  "PATCH " + remote + host + chunked,
			"ordered":   "PATCH " + remote + host + "Content-Range: 1-4000\r\n" + sized,
			"expecting": "PATCH " + local + host + "Expect: 100-continue\r\n" + sized,
			"asking":    "GET " + remote + host + "\r\n",
			"mount":     "POST /v2/b/blobs/uploads/?from=a&mount=" + stored.String() + host + "Content-Length: 0\r\n\r\n",
			"head":      "HEAD /v2/a/blobs/" + stored.String() + host + "\r\n",
			"tags":      "GET /v2/a/tags/list" + host + "\r\n",
			"delete":    "DELETE /v2/a/manifests/none" + host + "\r\n",
		} {

			head := strings.Index(request, "\r\n\r\n") + 4
			for _, at := range []int{
				1, head / 2, head - 1, head, head + 1, head + (len(request)-head)/2, len(request) - 1, len(request),
			} {
				if at > len(request) {
					continue
				}
				for _, abrupt := range []bool{false, true} {
					conn := f.Dial(n, request[:at])
					if abrupt {
						f.Must(nil, conn.(*faultnet.Conn).SetLinger(0))
					}
					f.Must(nil, conn.Close())
				}
			}

			if got := f.Do("GET", "/v2/", nil); got.StatusCode != 200 {
				t.Errorf("GET /v2/ after aborted %q requests = %s, want 200", name, got.Status)
			}
		}

		for i, loc := range []string{local, remote} {
			apitest.Eventually(t, func() error {
				for _, name := range f.Nodes[i].Uploads() {
					if id, _, _ := strings.Cut(name, "."); !strings.HasSuffix(loc, id) {
						return fmt.Errorf("the file %s was left behind, want only the files of the upload %s", name, loc)
					}
				}
				return nil
			})

			got := f.DoOn(f.Nodes[i], "GET", "/metrics", nil)
			for line := range strings.Lines(string(got.Content)) {
				if strings.Contains(line, `status="5`) {
					t.Errorf("after clients disconnected, the metrics have the line %s, want no 5xx responses; log:\n%s",
						line, log.String())
				}
			}
		}

		if strings.Contains(log.String(), "panicked") {
			t.Errorf("a disconnected client caused a panic: %s", log.String())
		}
	})
}

// Search pages read all names, so only a limited number of them may run at once. Other pages must still work while that
// limit is reached.
func TestSearchesDontBlockOtherPages(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.WithPages(t, 1, nil)
		f.PushImage(f.Nodes[0], "team/app", "1", "")
		scans := f.Nodes[0].API.Scans()
		for n := scans.Size; n > 0; n-- {
			f.Must(scans.Acquire(f.Context(), fmt.Sprint(n), 1, nil))
		}
		f.See(f.Nodes[0], "/?q=1", 503, "")
		f.See(f.Nodes[0], "/team/app?filter=1", 503, "")
		f.See(f.Nodes[0], "/team/app", 200, "")
	})
}

// Searches for repository names still work while the pool for package searches is full.
func TestPackageSearchesDoNotHoldUpLists(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.WithPages(t, 1, nil)
		node := f.Nodes[0]
		f.PushImage(node, "team/app", "1", "")

		finds := node.API.Finds()
		for source := range finds.Size {
			f.Must(finds.Acquire(f.Context(), fmt.Sprint(source), 1, nil))
		}

		f.See(node, "/-/find?text=flask", 503, "")
		f.See(node, "/?q=flask", 200, `href="/-/find?text=flask"`)
		f.See(node, "/?q=app", 200, "team/app")
	})
}

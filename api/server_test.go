package api_test

import (
	"bufio"
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"pier/api"
	"pier/api/certs"
	"pier/test/kit/apitest"
	"pier/test/kit/bubble"
	"pier/test/kit/tier"
)

// connections is the maximum number of connections that the servers in these tests allow.
const connections = 2048

// serveTLS runs a server with TLS until the test ends.
func serveTLS(f *apitest.Fixture, server *http.Server) (address string, trust *tls.Config) {
	f.Helper()
	return serveTLSOn(f, server, f.Listen())
}

// serveTLSOn is like serveTLS, with the given listener.
func serveTLSOn(f *apitest.Fixture, server *http.Server, l net.Listener) (address string, trust *tls.Config) {
	f.Helper()

	authority, err := certs.NewCA(make([]byte, 32))
	f.Must(authority, err)
	cert, err := certs.FromCA(func() (*certs.CA, error) { return authority, nil }, func() []string {
		return []string{"127.0.0.1"}
	}, time.Now, f.Nodes[0].Config.Logger)
	f.Must(cert, err)

	server.TLSConfig = cert.TLS()
	lis := api.Limit(l, connections, true)
	var work sync.WaitGroup
	work.Go(func() { _ = server.ServeTLS(lis, "", "") })
	f.Cleanup(func() {
		_ = server.Close()
		work.Wait()
	})

	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(authority.PEM())
	return lis.Addr().String(), &tls.Config{RootCAs: roots, ServerName: "127.0.0.1"}
}

func dialTLS(f *apitest.Fixture, address string, cfg *tls.Config) (*tls.Conn, error) {
	conn, err := f.Net.Dial(f.Context(), address)
	f.Must(conn, err)
	secured := tls.Client(conn, cfg)
	return secured, secured.HandshakeContext(f.Context())
}

// halfHello returns the beginning of a TLS handshake.
func halfHello() string { return "\x16\x03\x01\x02\x00\x01\x00\x01\xfc\x03\x03half" }

// Five thousand connections stall in the middle of a TLS handshake. The server must limit the memory that they take,
// keep its established connections, and serve new clients.
func TestHalfOpenHandshakesDontBlockOtherClients(t *testing.T) {
	tier.Full(t)

	bubble.Serial(t, func(t *testing.T) {
		f := apitest.New(t, 1, nil)
		address, trust := serveTLS(f, api.NewServer(f.Nodes[0].API.Handler(), nil))

		client := func() *http.Client {
			transport := &http.Transport{DialContext: f.Net.DialContext, TLSClientConfig: trust.Clone(), ForceAttemptHTTP2: true}
			t.Cleanup(transport.CloseIdleConnections)
			return &http.Client{Transport: transport}
		}

		ask := func(c *http.Client) {
			t.Helper()
			resp, err := c.Get("https://" + address + "/v2/")
			f.Must(resp, err)
			_ = resp.Body.Close()
			if resp.StatusCode != 200 || resp.ProtoMajor != 1 {
				t.Fatalf("GET /v2/ over TLS = %s %s, want HTTP/1.x 200", resp.Proto, resp.Status)
			}
		}

		first := client()
		ask(first)

		goroutines, before := runtime.NumGoroutine(), apitest.Heap()
		var waits []time.Duration
		for i := range 5000 {
			c, err := f.Net.Dial(f.Context(), address)
			f.Must(c, err)
			t.Cleanup(func() { _ = c.Close() })
			_, _ = io.WriteString(c, halfHello()) // The write may fail on an overloaded server.
			if i%500 == 0 {
				begun := time.Now()
				ask(client())
				waits = append(waits, time.Since(begun))
			}
		}

		if slices.Sort(waits); waits[len(waits)-1] > 11*time.Second || waits[len(waits)-2] > time.Second {
			t.Errorf("new clients waited for %v, want at most 11s for the slowest and 1s for the others", waits)
		}
		ask(first)

		apitest.Eventually(t, func() error {
			if n := runtime.NumGoroutine() - goroutines; n > connections+200 {
				return errors.New("there are too many goroutines")
			}
			return nil
		})

		grown := apitest.Heap() - before
		t.Logf("%d goroutines and %d MiB more", runtime.NumGoroutine()-goroutines, grown>>20)
		if grown > 64<<20 {
			t.Errorf("the heap grew by %d MiB, want at most 64", grown>>20)
		}
	})
}

// Unfinished headers take a limited amount of memory, although many short fields take twenty times their size.
func TestUnfinishedHeadersAreBounded(t *testing.T) {
	tier.Full(t)

	bubble.Serial(t, func(t *testing.T) {
		f := apitest.New(t, 0, nil)
		lis := f.Listen()
		counting := &countingListener{Listener: lis}
		server := api.NewServer(http.NotFoundHandler(), nil)
		var work sync.WaitGroup
		const places = 50 // Without this limit, the headers below would take 500 MiB.
		limited, _ := api.LimitHeaders(counting, places)
		work.Go(func() { _ = server.Serve(limited) })
		defer work.Wait()
		defer server.Close()

		header := "GET / HTTP/1.1\r\n"
		for i := 0; len(header) < api.MaxHeader+4000; i++ {
			header += string(rune('A'+i%26)) + string(rune('A'+i/26%26)) + string(rune('A'+i/26/26)) + ":\n"
		}
		before := apitest.Heap()
		for i := range 20 * places {
			c, err := f.Net.From(fmt.Sprint("127.0.1.", 1+i%10)).Dial(t.Context(), lis.Addr().String())
			if err != nil {
				t.Fatal(err)
			}
			defer c.Close()
			_, _ = io.WriteString(c, header)
		}
		apitest.Eventually(t, func() error {
			if n := counting.read.Load(); n < int64(places*len(header)) {
				return fmt.Errorf("the server has read %d bytes, want at least %d", n, places*len(header))
			}
			return nil
		})
		if grown := (apitest.Heap() - before) >> 20; grown > 300 {
			t.Errorf("the heap grew by %d MiB, want at most 300", grown)
		} else {
			t.Logf("the heap grew by %d MiB", grown)
		}
	})
}

// countingListener counts the bytes that its connections read.
type countingListener struct {
	net.Listener
	read atomic.Int64
}

func (l *countingListener) Accept() (net.Conn, error) {
	c, err := l.Listener.Accept()
	return countingConn{c, &l.read}, err
}

type countingConn struct {
	net.Conn
	read *atomic.Int64
}

func (c countingConn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	c.read.Add(int64(n))
	return n, err
}

// The server closes a connection whose TLS handshake takes too long, even if it is far from its connection limit.
func TestStalledHandshakesTimeOut(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.New(t, 1, nil)
		address, _ := serveTLS(f, api.NewServer(f.Nodes[0].API.Handler(), nil))
		for _, sent := range []string{"", halfHello()} {
			c, err := f.Net.Dial(f.Context(), address)
			f.Must(c, err)
			_, err = io.WriteString(c, sent)
			f.Must(nil, err)
			f.Must(nil, c.SetReadDeadline(time.Now().Add(api.HeaderTimeout+time.Second)))
			if _, err := io.Copy(io.Discard, c); err != nil {
				t.Errorf("reading from a handshake that stalled after %q = %v, want the server to close the connection", sent, err)
			}
			_ = c.Close()
		}
	})
}

// Under heavy load, the handshake and the first request can each wait a long time for a CPU. Both must still succeed.
func TestLateHandshakeSucceeds(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.New(t, 1, nil)
		address, trust := serveTLS(f, api.NewServer(f.Nodes[0].API.Handler(), nil))

		raw, err := f.Net.Dial(f.Context(), address)
		f.Must(raw, err)
		conn := tls.Client(raw, trust)
		defer func() { _ = conn.Close() }()

		time.Sleep(90 * time.Second)
		f.Must(nil, conn.HandshakeContext(f.Context()))

		time.Sleep(90 * time.Second)
		f.Must(io.WriteString(conn, "GET /v2/ HTTP/1.1\r\nHost: 127.0.0.1\r\nConnection: close\r\n\r\n"))
		if response, err := io.ReadAll(conn); !bytes.HasPrefix(response, []byte("HTTP/1.1 200 ")) {
			t.Errorf("response after a late handshake = %q, %v, want 200", response, err)
		}
	})
}

// TLS versions before 1.2 are rejected.
func TestOldTLSVersionsAreRefused(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.New(t, 1, nil)
		address, trust := serveTLS(f, api.NewServer(f.Nodes[0].API.Handler(), nil))
		for version, fine := range map[uint16]bool{
			tls.VersionTLS10: false, tls.VersionTLS11: false, tls.VersionTLS12: true, tls.VersionTLS13: true,
		} {
			cfg := trust.Clone()
			cfg.MinVersion, cfg.MaxVersion = version, version
			c, err := dialTLS(f, address, cfg)
			if (err == nil) != fine {
				t.Errorf("handshake with %s = %v, want success: %v", tls.VersionName(version), err, fine)
			}
			_ = c.Close()
		}
	})
}

// Clients announce a request body that the handler doesn't need, and never send it. The server must treat these
// connections as idle, and close them when it reaches the connection limit.
func TestConnectionsWithUnsentBodiesAreEvicted(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.New(t, 0, nil)
		lis := f.Listen()
		server := api.NewServer(http.NotFoundHandler(), nil)
		var work sync.WaitGroup
		work.Go(func() { _ = server.Serve(api.Limit(lis, 512, false)) })
		defer work.Wait()
		defer server.Close()

		const more = 100
		var closed atomic.Int64
		for i := range 512 + api.Overflow + more {
			c, err := f.Net.Dial(f.Context(), lis.Addr().String())
			if err != nil {
				t.Fatal(err)
			}
			_, _ = io.WriteString(c, []string{"POST /", "OPTIONS *"}[i%2]+" HTTP/1.1\r\nHost: x\r\nContent-Length: 1000\r\n"+
				[]string{"", "Expect: x\r\n"}[i/2%2]+"\r\n")
			work.Go(func() {
				_, _ = io.Copy(io.Discard, c)
				closed.Add(1)
				_ = c.Close()
			})
		}
		apitest.Eventually(t, func() error {
			if n := closed.Load(); n < more {
				return fmt.Errorf("the server has closed %d connections, want at least %d", n, more)
			}
			return nil
		})
	})
}

// An upload over TLS succeeds even if a chunk of its body is larger than the limit on the bytes that TLS may buffer.
func TestLargeChunksAreAcceptedOverTLS(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.New(t, 1, nil)
		address, trust := serveTLS(f, api.NewServer(f.Nodes[0].API.Handler(), nil))
		c, err := dialTLS(f, address, trust)
		f.Must(c, err)
		defer func() { _ = c.Close() }()
		const size = 1 << 20
		_, err = fmt.Fprintf(c, "PATCH %s HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked\r\n\r\n%x\r\n%s\r\n0\r\n\r\n",
			f.Begin(f.Nodes[0], "a", ""), size, make([]byte, size))
		f.Must(nil, err)
		resp, err := http.ReadResponse(bufio.NewReader(c), nil)
		f.Must(resp, err)
		if resp.StatusCode != 202 || resp.Header.Get("Range") != fmt.Sprintf("0-%d", size-1) {
			t.Errorf("PATCH with a 1 MiB chunk = %s with Range %q, want 202 with 0-%d",
				resp.Status, resp.Header.Get("Range"), size-1)
		}
	})
}

// Connections that are still in their handshake aren't evicted as idle, even if they all come from one address. At the
// connection limit, further clients wait instead.
func TestHandshakesAreNotIdle(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.New(t, 0, nil)
		crowded := f.Serve(api.NewServer(api.NotFoundOnceAdmitted(), nil), api.Limit(f.Listen(), 8, false))
		var clients sync.WaitGroup
		for i := range 40 {
			conn := dialFrom(f, crowded, max(0, i-7), "GET / HTTP/1.1\r\n")
			clients.Go(func() {
				time.Sleep(8 * time.Second)
				_, _ = io.WriteString(conn, "Host: x\r\n\r\n")
				if _, err := http.ReadResponse(bufio.NewReader(conn), nil); err != nil {
					t.Errorf("a client with a slow header got no response: %v", err)
				}
			})
		}
		clients.Wait()
	})
}

// An attacker at one address stalls all of the server's connections, and has ten times as many in the kernel's accept
// queue. Other clients may be delayed once, by one handshake timeout. After that, the server must drop the attacker's
// connections quickly.
func TestStallingAddressDoesNotLockOthersOut(t *testing.T) {
	for name, sent := range map[string]string{
		"nothing": "", "one byte": "G", "no body": "POST / HTTP/1.1\r\nHost: x\r\nContent-Length: 9\r\n\r\n",
	} {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				f := apitest.New(t, 0, nil)
				crowded := f.Serve(api.NewServer(api.NotFoundOnceAdmitted(), nil), api.Limit(f.Listen(), 32, false))

				for _, limit := range []time.Duration{15 * time.Second, 5 * time.Second, 5 * time.Second} {
					for range 320 {
						f.Dial(crowded, sent)
					}

					began := time.Now()
					conn, err := f.Net.From("127.0.1.1").Dial(t.Context(), crowded.Address())
					f.Must(conn, err)
					f.Must(io.WriteString(conn, "GET / HTTP/1.1\r\n"))
					// A client that isn't at the attacker's address still gets the normal timeout.
					time.Sleep(limit - time.Second)
					f.Must(io.WriteString(conn, "Host: x\r\n\r\n"))
					f.Must(http.ReadResponse(bufio.NewReader(conn), nil))

					if took := time.Since(began); took > limit {
						t.Errorf("a client at a different address than the attacker waited for %v, want at most %v", took, limit)
					}
					f.Must(nil, conn.Close())
				}
			})
		})
	}
}

// The server limits how many connections may read a request header at once. A keep-alive connection counts toward that
// limit only when its next request begins, which may arrive together with the previous request.
func TestIdleConnectionsHoldNoHeaderPermit(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.New(t, 0, nil)
		lis, headers := api.LimitHeaders(f.Listen(), 2)
		server := f.Serve(api.NewServer(http.NotFoundHandler(), nil), lis)
		large := "GET / HTTP/1.1\r\nHost: x\r\nAuthorization: " + strings.Repeat("x", 5000) + "\r\n\r\n"

		var open []net.Conn
		for range 8 {
			open = append(open, f.Dial(server, ""))
		}

		for _, conn := range slices.Concat(open, open) {
			f.Must(io.WriteString(conn, large))
			f.Must(http.ReadResponse(bufio.NewReader(conn), nil))
			time.Sleep(time.Second)
		}

		f.Must(io.WriteString(open[0], large+"GET / HTTP/1.1\r\n"))
		time.Sleep(time.Second)
		if u := headers.Usage(); u.Used != 1 || u.Ended != 0 {
			t.Errorf("usage of the header pool = %+v, want 1 used and none ended", u)
		}
	})
}

// writeCountingListener counts the writes to all its connections.
type writeCountingListener struct {
	net.Listener
	writes *atomic.Int64
}

func (l writeCountingListener) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	return writeCountingConn{Conn: conn, writes: l.writes}, err
}

type writeCountingConn struct {
	net.Conn
	writes *atomic.Int64
}

func (c writeCountingConn) Write(p []byte) (int, error) {
	c.writes.Add(1)
	return c.Conn.Write(p)
}

func TestPullOverTLSWritesLargePieces(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.New(t, 1, nil)
		content := apitest.RandomBytes(4 << 20)
		d := f.PushBlob(f.Nodes[0], "app", content)

		var writes atomic.Int64
		server := api.NewServer(f.Nodes[0].API.Handler(), nil)
		address, trust := serveTLSOn(f, server, writeCountingListener{Listener: f.Listen(), writes: &writes})

		conn, err := dialTLS(f, address, trust)
		f.Must(conn, err)
		defer func() { _ = conn.Close() }()

		f.Must(fmt.Fprintf(conn, "GET /v2/app/blobs/%s HTTP/1.1\r\nHost: 127.0.0.1\r\n\r\n", d))
		resp, err := http.ReadResponse(bufio.NewReader(conn), nil)
		f.Must(resp, err)
		got, err := io.ReadAll(resp.Body)
		f.Must(got, errors.Join(err, resp.Body.Close()))

		// The blob fills 256 TLS records, so each write must carry several of them.
		if !bytes.Equal(got, content) || writes.Load() > 40 {
			t.Errorf("received %d bytes in %d writes, want the intact 4 MiB blob in at most 40 writes", len(got), writes.Load())
		}
	})
}

package acme

import (
	"crypto/x509"
	"encoding/pem"
	"io"
	"log"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/letsencrypt/pebble/v2/ca"
	"github.com/letsencrypt/pebble/v2/db"
	"github.com/letsencrypt/pebble/v2/va"
	"github.com/letsencrypt/pebble/v2/wfe"
	"github.com/miekg/dns"
)

// Server is a running ACME server. Its methods are safe for concurrent use.
type Server struct {
	// Directory is the URL of the ACME directory.
	Directory string
	// CAFile is the path of the certificate that clients must trust to connect to Directory.
	CAFile string
	// Roots holds the root CA of the certificates that the server issues.
	Roots *x509.CertPool
	// TLS and HTTP forward the server's tls-alpn-01 and http-01 challenge requests to nodes.
	TLS, HTTP *Forwarder

	http   *httptest.Server
	down   atomic.Bool
	orders atomic.Int64
}

// Start runs an ACME server until the test ends. The certificates that it issues have the given lifetime.
func Start(t testing.TB, lifetime time.Duration) *Server {
	t.Helper()
	s := &Server{TLS: newForwarder(t), HTTP: newForwarder(t), Roots: x509.NewCertPool()}

	quiet := log.New(io.Discard, "", 0)
	memory := db.NewMemoryStore()
	profiles := map[string]ca.Profile{"default": {ValidityPeriod: uint64(lifetime / time.Second)}}
	issuer := ca.New(quiet, memory, "", "ecdsa", 0, 1, profiles)
	validator := va.New(quiet, s.HTTP.port(), s.TLS.port(), false, resolver(t), memory)
	frontend := wfe.New(quiet, memory, validator, issuer, []string{"pebble.test"}, false, false, 1, 1)

	s.http = httptest.NewTLSServer(s.countOrders(awaitIssuance(memory, frontend.Handler())))
	t.Cleanup(s.http.Close)
	s.Directory = s.http.URL + wfe.DirectoryPath

	s.CAFile = filepath.Join(t.TempDir(), "acme-ca.pem")
	certificate := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: s.http.Certificate().Raw})
	if err := os.WriteFile(s.CAFile, certificate, 0o600); err != nil {
		t.Fatal(err)
	}

	s.Roots.AppendCertsFromPEM(issuer.GetRootCert(0).PEM())
	return s
}

// awaitIssuance is the middleware that delays a request for an order while its certificate is being issued. Pebble
// 2.10.1 takes the order's read lock twice for such a request, and deadlocks if the issuer comes in between.
func awaitIssuance(memory *db.MemoryStore, next http.Handler) http.Handler {
	isIssuing := func(path string) bool {
		order := memory.GetOrderByID(strings.TrimPrefix(path, "/my-order/"))
		if order == nil {
			return false
		}

		status, _ := order.GetStatus()
		return status == "processing"
	}

	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		for isIssuing(r.URL.Path) && r.Context().Err() == nil {
			<-time.After(time.Millisecond)
		}
		next.ServeHTTP(w, r)
	})
}

// countOrders is the middleware that counts new orders. While the server is down, it aborts every request instead.
func (s *Server) countOrders(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if s.down.Load() {
			panic(http.ErrAbortHandler)
		}
		if strings.HasPrefix(r.URL.Path, "/order-plz") {
			w = &createdCounter{ResponseWriter: w, created: &s.orders}
		}
		next.ServeHTTP(w, r)
	})
}

// createdCounter counts the responses with status 201. Counting requests would be wrong, because Pebble deliberately
// rejects some of them to make sure that clients retry.
type createdCounter struct {
	http.ResponseWriter
	created *atomic.Int64
}

func (c *createdCounter) WriteHeader(status int) {
	if status == http.StatusCreated {
		c.created.Add(1)
	}
	c.ResponseWriter.WriteHeader(status)
}

// SetDown makes the server unreachable, or reachable again.
func (s *Server) SetDown(down bool) { s.down.Store(down) }

// Orders returns how many certificate orders the server has accepted.
func (s *Server) Orders() int { return int(s.orders.Load()) }

// Forwarder is a TCP proxy that distributes connections among its targets round-robin. It is safe for concurrent use.
type Forwarder struct {
	lis net.Listener

	mu      sync.Mutex
	targets []string
	used    []string
}

func newForwarder(t testing.TB) *Forwarder {
	t.Helper()
	lis, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	f := &Forwarder{lis: lis}

	var running sync.WaitGroup
	running.Go(func() { f.accept(&running) })
	t.Cleanup(func() {
		_ = lis.Close()
		running.Wait()
	})
	return f
}

func (f *Forwarder) port() int { return f.lis.Addr().(*net.TCPAddr).Port }

// SetTargets replaces the host:port addresses that connections are forwarded to, and resets the list that Used returns.
func (f *Forwarder) SetTargets(addresses ...string) {
	f.mu.Lock()
	defer f.mu.Unlock()

	f.targets = addresses
	f.used = nil
}

// AddTarget adds a host:port address to those that connections are forwarded to.
func (f *Forwarder) AddTarget(address string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.targets = append(f.targets, address)
}

// Used returns the target of each connection since the last call of SetTargets, in order.
func (f *Forwarder) Used() []string {
	f.mu.Lock()
	defer f.mu.Unlock()
	return slices.Clone(f.used)
}

// next chooses the target for a new connection. It returns "" if there are no targets.
func (f *Forwarder) next() string {
	f.mu.Lock()
	defer f.mu.Unlock()
	if len(f.targets) == 0 {
		return ""
	}
	target := f.targets[len(f.used)%len(f.targets)]
	f.used = append(f.used, target)
	return target
}

func (f *Forwarder) accept(running *sync.WaitGroup) {
	for {
		in, err := f.lis.Accept()
		if err != nil {
			return
		}

		out, err := net.Dial("tcp", f.next())
		if err != nil {
			_ = in.Close()
			continue
		}

		running.Go(func() { copyAndClose(out, in) })
		running.Go(func() { copyAndClose(in, out) })
	}
}

func copyAndClose(dst, src net.Conn) {
	_, _ = io.Copy(dst, src)
	_ = src.Close()
	_ = dst.Close()
}

// resolver starts a DNS server that resolves every name to 127.0.0.1, and returns the server's address.
func resolver(t testing.TB) string {
	t.Helper()

	lis, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	server := &dns.Server{Listener: lis, Handler: dns.HandlerFunc(resolveToLoopback)}

	var serving sync.WaitGroup
	serving.Go(func() { _ = server.ActivateAndServe() })
	t.Cleanup(func() {
		_ = server.Shutdown()
		serving.Wait()
	})

	return lis.Addr().String()
}

func resolveToLoopback(w dns.ResponseWriter, query *dns.Msg) {
	reply := new(dns.Msg)
	reply.SetReply(query)

	question := query.Question[0]
	if question.Qtype == dns.TypeA {
		header := dns.RR_Header{Name: question.Name, Rrtype: dns.TypeA, Class: dns.ClassINET}
		reply.Answer = []dns.RR{&dns.A{Hdr: header, A: net.IPv4(127, 0, 0, 1)}}
	}

	_ = w.WriteMsg(reply)
}

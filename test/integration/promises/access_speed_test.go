package promises

import (
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"slices"
	"syscall"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"
	"golang.org/x/sync/errgroup"

	"pier/api/client"
	"pier/cmd/pier/config"
	"pier/test/kit/harness"
)

// pullers is the number of clients that pull at the same time.
const pullers = 4

// benchNode is a node with clients that pull from it. Each client keeps its own connection.
type benchNode struct {
	*harness.Node
	clients [pullers]*http.Client
	robots  []*testUser     // one for each client, or none
	tokens  [pullers]string // empty if the registry needs no authentication
}

// startBenchNode starts a single node. If grants isn't zero, it turns on access control, and creates that many
// grants.
func startBenchNode(b *testing.B, grants int, secure bool) *benchNode {
	b.Helper()

	c := harness.StartWith(b, 1, harness.Options{Loopback: true, Configure: func(_ *harness.Node, cfg *config.Config) {
		cfg.AccessLog = false
		if secure {
			cfg.Access.TLS = "auto"
		}
	}})

	s := &benchNode{Node: c.Nodes[0]}
	ca, err := client.GetCA.Do(b.Context(), s.Control(), client.None{})
	c.Must(err)
	c.Trust([]byte(ca.PEM))

	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM([]byte(ca.PEM))
	for i := range s.clients {
		// Setting TLSClientConfig also restricts the transport to HTTP/1.1.
		t := &http.Transport{TLSClientConfig: &tls.Config{RootCAs: roots}}
		b.Cleanup(t.CloseIdleConnections)
		s.clients[i] = &http.Client{Transport: t}
	}

	if grants > 0 {
		g := enableAccessControl(b, c, []byte(ca.PEM))
		g.addRobots(grants/50, 50)
		for i := range pullers {
			s.robots = append(s.robots, g.robot(fmt.Sprintf("puller%d", i), "pull:team/*"))
		}
		s.Client = s.As(g.root.basic())
	}

	return s
}

// logIn gets tokens for the clients. They are valid for five minutes.
func (s *benchNode) logIn(b *testing.B) {
	for i, who := range s.robots {
		var err error
		s.tokens[i], _, err = tokens(s.Client, "pull",
			url.Values{"grant_type": {"password"}, "username": {who.name}, "password": {who.secret}})
		if err != nil {
			b.Fatal(err)
		}
	}
}

// addRobots creates robots, each with grants for its own repositories.
func (g *securedCluster) addRobots(robots, grants int) {
	g.T.Helper()
	var all errgroup.Group
	all.SetLimit(32)
	for i := range robots {
		all.Go(func() error {
			r := client.RobotRequest{Name: fmt.Sprintf("robot%d", i)}
			for j := range grants {
				r.Grants = append(r.Grants, grant(r.Name, fmt.Sprintf("push:group%d/**/app-%d*", i, j)))
			}
			_, err := client.AddRobot.Do(g.T.Context(), g.Nodes[0].Control(), r)
			return err
		})
	}
	g.Must(all.Wait())
}

// pullRate is the result of some pulls: pulls per second, and CPU seconds per pull for servers and clients together. On
// a busy machine, the CPU time is more reliable.
type pullRate struct{ rate, cpu float64 }

// pull lets each client pull n blobs.
func (s *benchNode) pull(b *testing.B, blobs []digest.Digest, n int) pullRate {
	b.Helper()

	started, used := time.Now(), processorTime(b)
	var all errgroup.Group
	for i, h := range s.clients {
		all.Go(func() error {
			for j := range n {
				req, err := http.NewRequestWithContext(b.Context(), "GET",
					s.URL()+"/v2/team/app/blobs/"+blobs[(i+j)%len(blobs)].String(), nil)
				if err != nil {
					return err
				}
				if s.tokens[i] != "" {
					req.Header.Set("Authorization", "Bearer "+s.tokens[i])
				}

				resp, err := h.Do(req)
				if err != nil {
					return err
				}

				got, err := io.Copy(io.Discard, resp.Body)
				_ = resp.Body.Close()
				if err != nil || resp.StatusCode != http.StatusOK || got != resp.ContentLength {
					return fmt.Errorf("%s: %d bytes, %w", resp.Status, got, err)
				}
			}
			return nil
		})
	}

	if err := all.Wait(); err != nil {
		b.Fatal(err)
	}

	pulls := float64(n * len(s.clients))
	return pullRate{pulls / time.Since(started).Seconds(), (processorTime(b) - used).Seconds() / pulls}
}

func processorTime(b *testing.B) time.Duration {
	var u syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_SELF, &u); err != nil {
		b.Fatal(err)
	}
	return time.Duration(u.Utime.Nano() + u.Stime.Nano())
}

// BenchmarkPull compares pulls from an open registry and from one with access control, both with and without TLS. They
// take turns, and each ratio is the median over all turns. Clients and servers share the machine.
func BenchmarkPull(b *testing.B) {
	shops := []*benchNode{startBenchNode(b, 0, false), startBenchNode(b, 10_000, false), startBenchNode(b, 0,
		true), startBenchNode(b, 50, true)}

	for _, kind := range []struct {
		name              string
		size, n, distinct int
	}{{"4KiB", 4 << 10, 50, 16}, {"1MiB", 1 << 20, 10, 8}, {"64MiB", 64 << 20, 1, 2}} {
		b.Run(kind.name, func(b *testing.B) {
			var blobs []digest.Digest
			for range kind.distinct {
				data := make([]byte, kind.size)
				_, _ = rand.Read(data) // never fails
				d := digest.FromBytes(data)
				blobs = append(blobs, d)
				for _, s := range shops {
					if err := s.PushBlob("team/app", d, data); err != nil {
						b.Fatal(err)
					}
				}
			}

			for _, s := range shops {
				s.logIn(b)
				s.pull(b, blobs, kind.distinct) // Warm up, so that all blobs are verified and cached.
			}

			turns := make([][]pullRate, len(shops))
			for n := 0; b.Loop(); n++ {
				for i := range shops {
					at := (i + n) % len(shops)
					turns[at] = append(turns[at], shops[at].pull(b, blobs, kind.n))
				}
			}

			report(b, kind.size, turns)
		})
	}
}

// report publishes the throughput of the benchmark, and the relative cost of access control and TLS.
func report(b *testing.B, size int, turns [][]pullRate) {
	open, closed, openTLS, closedTLS := turns[0], turns[1], turns[2], turns[3]
	rate, cpu := func(t pullRate) float64 { return t.rate }, func(t pullRate) float64 { return 1 / t.cpu }
	b.ReportMetric(0, "ns/op") // the time of a turn isn't useful
	b.ReportMetric(medianRatio(open, nil, rate)*float64(size)/1e6, "MB/s-open")
	b.ReportMetric(medianRatio(closed, nil, rate)*float64(size)/1e6, "MB/s-closed")
	b.ReportMetric(medianRatio(closed, open, rate), "closed/open")
	b.ReportMetric(medianRatio(closed, open, cpu), "closed/open-cpu")
	b.ReportMetric(medianRatio(closedTLS, openTLS, cpu), "closed/open-TLS-cpu")
	b.ReportMetric(medianRatio(openTLS, open, rate), "TLS/plain")
	b.ReportMetric(medianRatio(openTLS, open, cpu), "TLS/plain-cpu")
}

// medianRatio returns the median of value(a[i]) / value(b[i]) over all measurements. If b is nil, it returns the median
// of value(a[i]).
func medianRatio(a, b []pullRate, value func(pullRate) float64) float64 {
	var all []float64
	for i := range a {
		v := value(a[i])
		if b != nil {
			v /= value(b[i])
		}
		all = append(all, v)
	}
	slices.Sort(all)
	return all[len(all)/2]
}

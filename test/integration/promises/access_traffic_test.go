package promises

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"net/http"
	"net/url"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sync/semaphore"

	"pier/test/kit/harness"
)

// traffic is a set of clients that push to one node and pull from the next, over TLS, until they are stopped. They
// don't retry: every request must succeed at once.
type traffic struct {
	t       testing.TB
	cluster *securedCluster
	now     func() time.Time
	stop    context.CancelFunc
	clients sync.WaitGroup
	rounds  [trafficClients]atomic.Int64
	busy    *semaphore.Weighted // each client holds one unit during a round

	mu    sync.Mutex
	roots *x509.CertPool // what clients trust when they connect
}

// tableOfClients lists the kinds of clients. With "fresh", a client opens a new connection for every request. With
// "two", it uses HTTP/2. With "password", it sends its password with every request instead of a token.
var tableOfClients = [trafficClients]struct{ fresh, two, password bool }{
	{two: true}, {}, {fresh: true, two: true}, {fresh: true}, {two: true, password: true}, {fresh: true, password: true},
}

const trafficClients = 6

// startTraffic starts clients that trust the CA (PEM). now is their clock.
func startTraffic(g *securedCluster, ca []byte, now func() time.Time) *traffic {
	t := g.T
	t.Helper()
	tr := &traffic{t: t, cluster: g, now: now, busy: semaphore.NewWeighted(trafficClients)}
	tr.trust(ca)
	var ctx context.Context
	ctx, tr.stop = context.WithCancel(context.WithoutCancel(t.Context()))
	for i := range tableOfClients {
		tr.clients.Go(func() { tr.run(ctx, i) })
	}
	t.Cleanup(tr.end)
	return tr
}

// trust makes the clients trust only these CAs (PEM) for new connections.
func (tr *traffic) trust(cas ...[]byte) {
	roots := x509.NewCertPool()
	for _, ca := range cas {
		if !roots.AppendCertsFromPEM(ca) {
			tr.t.Error("a CA has no PEM certificate")
		}
	}
	tr.mu.Lock()
	tr.roots = roots
	tr.mu.Unlock()
}

// tlsConfig returns a client's TLS configuration. Each handshake uses the current roots.
func (tr *traffic) tlsConfig() *tls.Config {
	return &tls.Config{
		InsecureSkipVerify: true, // VerifyConnection checks the certificate against the current roots.
		VerifyConnection: func(s tls.ConnectionState) error {
			tr.mu.Lock()
			roots := tr.roots
			tr.mu.Unlock()
			others := x509.NewCertPool()
			for _, c := range s.PeerCertificates[1:] {
				others.AddCert(c)
			}
			_, err := s.PeerCertificates[0].Verify(x509.VerifyOptions{
				Roots: roots, Intermediates: others, DNSName: s.ServerName, CurrentTime: tr.now(),
			})
			return err
		},
	}
}

// run pushes and pulls as one client until ctx ends.
func (tr *traffic) run(ctx context.Context, i int) {
	kind := tableOfClients[i]
	transport := &http.Transport{
		TLSClientConfig: tr.tlsConfig(), DisableKeepAlives: kind.fresh, ForceAttemptHTTP2: kind.two,
		DialContext: tr.cluster.DialContext,
	}
	defer transport.CloseIdleConnections()
	h := &http.Client{Transport: transport, Timeout: time.Minute}

	repo := fmt.Sprintf("team/client%d", i)
	var token string
	var until time.Time
	nodes, who := tr.cluster.Nodes, tr.cluster.root

	round := func(n int) error {
		at, then := nodes[n%len(nodes)].Over(h), nodes[(n+1)%len(nodes)].Over(h)
		credentials := who.basic()
		if !kind.password {
			if !tr.now().Before(until) || n%5 == 0 {
				fresh, life, err := pushToken(at, who, repo)
				if err != nil {
					return err
				}
				token, until = fresh, tr.now().Add(life/2)
			}
			credentials = "Bearer " + token
		}

		img := harness.NewImage(repo, fmt.Sprint(n), 2000)
		if err := at.As(credentials).Push(img); err != nil {
			return err
		}
		return then.As(credentials).Pull(img)
	}

	for n := i; tr.busy.Acquire(ctx, 1) == nil; n++ {
		err := round(n)
		tr.busy.Release(1)
		if err != nil {
			tr.t.Errorf("client %d failed to log in, push or pull: %v", i, err)
			return
		}

		tr.rounds[i].Add(1)
		<-time.After(rand.N(500 * time.Millisecond))
	}
}

// betweenRounds calls do while no client is in the middle of a push or a pull.
func (tr *traffic) betweenRounds(do func()) {
	tr.cluster.Must(tr.busy.Acquire(tr.t.Context(), trafficClients))
	defer tr.busy.Release(trafficClients)
	do()
}

// pushToken returns a token for pushing to and pulling from a repository, and the token's lifetime.
func pushToken(x *harness.Client, who *testUser, repo string) (string, time.Duration, error) {
	form := url.Values{"grant_type": {"password"}, "username": {who.name}, "password": {who.secret}, "service": {
		"pier",
	}, "scope": {"repository:" + repo + ":pull,push"}}
	body, _, err := x.Want(http.StatusOK, "POST", "/token", []byte(form.Encode()), "Content-Type",
		"application/x-www-form-urlencoded")
	var out struct {
		Access  string `json:"access_token"`
		Expires int    `json:"expires_in"`
	}
	if err == nil {
		err = json.Unmarshal(body, &out)
	}
	return out.Access, time.Duration(out.Expires) * time.Second, err
}

// waitProgress waits until each client has pushed and pulled again, or one has failed.
func (tr *traffic) waitProgress(c *harness.Cluster) {
	c.T.Helper()
	var before [trafficClients]int64
	for i := range before {
		before[i] = tr.rounds[i].Load()
	}
	c.Eventually("every client pushes and pulls", func() bool {
		for i := range before {
			// Wait for two rounds, because the first may have begun before this call.
			if tr.rounds[i].Load() < before[i]+2 && !tr.t.Failed() {
				return false
			}
		}
		return true
	})
}

// end stops the clients and waits for them.
func (tr *traffic) end() {
	tr.stop()
	tr.clients.Wait()
}

// summary returns a log message that says how many images the clients have pushed and pulled.
func (tr *traffic) summary() string {
	n := int64(0)
	for i := range tr.rounds {
		n += tr.rounds[i].Load()
	}
	return fmt.Sprintf("%d images pushed and pulled", n)
}

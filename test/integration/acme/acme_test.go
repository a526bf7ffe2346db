package acme

import (
	"bytes"
	"context"
	"crypto/ecdsa"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/crypto/acme"

	"pier/api/client"
	"pier/cmd/pier/config"
	"pier/cmd/pier/datadir"
	"pier/fsm"
	"pier/test/kit/harness"
	"pier/test/kit/ports"
	"pier/test/kit/tier"
	"pier/test/kit/wait"
)

const (
	host   = "registry.example.org"
	mirror = "mirror.example.org"
)

func TestMain(m *testing.M) {
	wait.SetParallel(10)
	_ = os.Setenv("PEBBLE_VA_NOSLEEP", "1") // Otherwise Pebble waits up to 5 s before each challenge.
	os.Exit(m.Run())
}

// start runs n nodes that get certificates for the names. The server's challenge requests reach each node in turn.
func start(t *testing.T, server *Server, n int, names ...string) *harness.Cluster {
	t.Helper()
	return startWithTargets(t, server, n, server.TLS.AddTarget, names...)
}

// startWithTargets is like start, but passes the TLS address of each node to addTarget.
func startWithTargets(t *testing.T, server *Server, n int, addTarget func(string), names ...string) *harness.Cluster {
	t.Helper()
	httpListen := map[string]string{}
	return harness.StartWith(t, n, harness.Options{Loopback: true, Configure: func(x *harness.Node, cfg *config.Config) {
		if httpListen[x.Name] == "" {
			httpListen[x.Name] = ports.Address(t)
			addTarget(cfg.Listen)
			server.HTTP.AddTarget(httpListen[x.Name])
		}
		cfg.Access.TLS, cfg.Access.Hostnames, cfg.Access.HTTPListen = "acme", names, httpListen[x.Name]
		cfg.Access.ACMEDirectory, cfg.Access.ACMECAFile = server.Directory, server.CAFile
		cfg.Access.ACMEEmail = "ops@example.org"
	}})
}

// servedCertificate returns the certificate that a node serves, if it is valid for a client that trusts the ACME
// server.
func servedCertificate(server *Server, x *harness.Node, name string) (*x509.Certificate, error) {
	dialer := &tls.Dialer{
		NetDialer: &net.Dialer{Timeout: 10 * time.Second}, Config: &tls.Config{ServerName: name, RootCAs: server.Roots},
	}
	c, err := dialer.Dial("tcp", x.Address())
	if err != nil {
		return nil, err
	}
	defer func() { _ = c.Close() }()
	return c.(*tls.Conn).ConnectionState().PeerCertificates[0], nil
}

// waitServed waits until the nodes serve the same valid certificate for the name.
func waitServed(
	t *testing.T, c *harness.Cluster, server *Server, name string, nodes ...*harness.Node,
) *x509.Certificate {
	t.Helper()
	var all []*x509.Certificate
	c.Eventually("all nodes serve a certificate for "+name, func() bool {
		all = nil
		for _, x := range nodes {
			leaf, err := servedCertificate(server, x, name)
			if err != nil {
				return false
			}
			all = append(all, leaf)
		}
		return !slices.ContainsFunc(all, func(leaf *x509.Certificate) bool { return !leaf.Equal(all[0]) })
	})
	return all[0]
}

// accountKey returns the key of the cluster's account at the ACME server.
func accountKey(t *testing.T, c *harness.Cluster) *ecdsa.PrivateKey {
	t.Helper()
	docs, err := c.Nodes[0].State().Documents(fsm.KindACME)
	if err != nil {
		t.Fatal(err)
	}
	var account struct{ Key []byte }
	if err := json.Unmarshal(docs[0].Body, &account); err != nil {
		t.Fatal(err)
	}
	key, err := x509.ParseECPrivateKey(account.Key)
	if err != nil {
		t.Fatal(err)
	}
	return key
}

// checkKeysAreSecret fails if a node has logged a private key, or returns one even to an administrator.
func checkKeysAreSecret(t *testing.T, c *harness.Cluster) {
	t.Helper()

	docs, err := c.Nodes[0].State().Documents(fsm.KindACME)
	if err != nil {
		t.Fatal(err)
	}

	secrets := []string{"PRIVATE KEY"}
	for _, d := range docs {
		var record struct{ Key string }
		if err := json.Unmarshal(d.Body, &record); err != nil {
			t.Fatal(err)
		}
		lines := strings.Split(record.Key, "\n") // PEM, or only the base64 text in the account's document
		secrets = append(secrets, lines[min(1, len(lines)-1)][:60])
	}

	if len(secrets) < 3 {
		t.Errorf("found %d private keys in the state, want at least 2", len(secrets)-1)
	}

	for _, x := range c.Nodes {
		socket := &http.Transport{DialTLSContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
			return (&net.Dialer{}).DialContext(ctx, "unix", filepath.Join(x.Dir, datadir.SocketFile))
		}}
		admin := x.Over(&http.Client{Transport: socket})

		answers := ""
		for _, path := range []string{
			"/metrics", "/v2/_catalog", "/api/v1/cluster/status", "/api/v1/cluster/secret/status", "/api/v1/doctor",
			"/api/v1/audit", "/api/v1/access", "/api/v1/access/providers", "/api/v1/access/trust",
		} {
			body, _, err := admin.Want(http.StatusOK, http.MethodGet, path, nil)
			if err != nil {
				t.Errorf("reading a response to search it for keys: %v", err)
			}
			answers += string(body)
		}
		socket.CloseIdleConnections()

		for _, secret := range secrets {
			if x.Logged(secret) > 0 || strings.Contains(answers, secret) {
				t.Errorf("a private key appeared in the log or an API response of %s, want it kept secret", x.Name)
			}
		}
	}
}

// The cluster orders one certificate per host name, and all nodes serve it. The ACME server sends challenges to every
// node, so two of the three respond for an order that another node has placed.
func TestAllNodesShareOneCertificateOrderPerName(t *testing.T) {
	t.Parallel()

	server := Start(t, time.Hour)
	c := start(t, server, 3, host, mirror)
	for _, name := range []string{host, mirror} {
		waitServed(t, c, server, name, c.Nodes...)
	}
	if n := server.Orders(); n != 2 {
		t.Errorf("certificate orders for two names = %d, want 2", n)
	}

	used := server.TLS.Used()
	for _, x := range c.Nodes {
		if !slices.Contains(used, x.Address()) {
			t.Errorf("%s received no tls-alpn-01 challenge; the challenges went to %v", x.Name, used)
		}
		c.Eventually(x.Name+" reports no certificate fault", func() bool { return x.CertificateFault() == nil })
	}
	if len(server.HTTP.Used()) != 0 {
		t.Error("http-01 was used although tls-alpn-01 works")
	}

	// A TLS handshake for a host name that isn't configured must fail, and must not cause a certificate order.
	for _, name := range []string{"evil.example.org", "org", "registry.example.org.evil.net"} {
		_, err := servedCertificate(server, c.Nodes[0], name)
		if err == nil || !strings.Contains(err.Error(), "unrecognized name") {
			t.Errorf("TLS handshake for the unknown name %s = %v, want an unrecognized name error", name, err)
		}
	}

	if _, err := servedCertificate(server, c.Nodes[0], "REGISTRY.example.org"); err != nil {
		t.Errorf("TLS handshake for the host name in upper case = %v, want success", err)
	}
	if n := server.Orders(); n != 2 {
		t.Errorf("certificate orders after handshakes for unknown names = %d, want still 2", n)
	}

	// A client that connects by IP address, without SNI, gets the certificate of the first configured host name.
	conn, err := tls.Dial("tcp", c.Nodes[1].Address(), &tls.Config{InsecureSkipVerify: true})
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = conn.Close() }()
	if err := conn.ConnectionState().PeerCertificates[0].VerifyHostname(host); err != nil {
		t.Errorf("a client without SNI didn't get the certificate of the first name: %v", err)
	}

	checkKeysAreSecret(t, c)
}

// If tls-alpn-01 challenges can't reach the nodes, the cluster must get its certificate with http-01, which any node
// can answer. A later renewal must try http-01 first.
func TestOrderFallsBackToHTTP01(t *testing.T) {
	tier.Full(t)

	t.Parallel()

	server := Start(t, time.Hour)
	elsewhere := ports.Address(t)
	server.TLS.AddTarget(elsewhere)
	c := start(t, server, 3, host)
	server.TLS.SetTargets(elsewhere)

	waitServed(t, c, server, host, c.Nodes...)
	for _, x := range c.Nodes {
		if !slices.Contains(server.HTTP.Used(), x.HTTPAddress()) {
			t.Errorf("%s received no http-01 challenge; the challenges went to %v", x.Name, server.HTTP.Used())
		}
	}

	resp, err := http.Get("http://" + c.Nodes[0].HTTPAddress() + "/.well-known/acme-challenge/x")
	if err != nil {
		t.Fatal(err)
	}
	_ = resp.Body.Close()
	if resp.StatusCode != http.StatusNotFound {
		t.Errorf("status for an unknown challenge = %s, want 404", resp.Status)
	}

	server.TLS.SetTargets(elsewhere)
	orders := server.Orders()
	if _, err := renew(t, c.Nodes[0], host); err != nil {
		t.Fatal(err)
	}
	if n, used := server.Orders()-orders, len(server.TLS.Used()); n != 1 || used != 0 {
		t.Errorf("the renewal took %d orders and %d tls-alpn-01 requests, want 1 and 0", n, used)
	}
}

// A certificate is replaced before it expires.
func TestExpiringCertificateIsReplaced(t *testing.T) {
	tier.Full(t)

	t.Parallel()
	server := Start(t, 15*time.Second)
	c := start(t, server, 1, host)
	first := waitServed(t, c, server, host, c.Nodes...)
	c.Eventually("another certificate is served", func() bool {
		next, err := servedCertificate(server, c.Nodes[0], host)
		return err == nil && !next.Equal(first)
	})
}

// renew does what `pier cluster acme renew` does on the node.
func renew(t *testing.T, x *harness.Node, names ...string) (client.Renewed, error) {
	t.Helper()
	return client.RenewCertificates.Do(t.Context(), x.Control(), client.RenewRequest{Names: names})
}

// `pier cluster acme renew` replaces a certificate and its key on all nodes with one order. It reports a failure, and
// can be repeated at once.
func TestRenewCommandReplacesCertificateAndKey(t *testing.T) {
	tier.Full(t)

	t.Parallel()

	server := Start(t, time.Hour)
	c := start(t, server, 3, host, mirror)
	before := waitServed(t, c, server, host, c.Nodes...)
	kept := waitServed(t, c, server, mirror, c.Nodes...)

	server.SetDown(true)
	var refused *client.Error
	_, err := renew(t, c.Nodes[1], host)
	if !errors.As(err, &refused) || !strings.Contains(refused.Message, "reach the ACME server") {
		t.Errorf("renewal while the ACME server is down = %v, want an error that says it is unreachable", err)
	}
	if now := waitServed(t, c, server, host, c.Nodes...); !now.Equal(before) {
		t.Error("the nodes stopped serving the old certificate after a failed renewal")
	}

	server.SetDown(false)
	renewed, err := renew(t, c.Nodes[1], host)
	if err != nil {
		t.Fatal(err)
	}

	var after *x509.Certificate
	c.Eventually("all nodes serve the new certificate", func() bool {
		after = waitServed(t, c, server, host, c.Nodes...)
		return !after.Equal(before)
	})
	if !renewed.Ends[host].Equal(after.NotAfter) || after.PublicKey.(*ecdsa.PublicKey).Equal(before.PublicKey) {
		t.Errorf("the renewal returned %v, want the served certificate's expiry %v, and a certificate with a new key",
			renewed, after.NotAfter)
	}
	if now := waitServed(t, c, server, mirror, c.Nodes...); !now.Equal(kept) || server.Orders() != 3 {
		t.Errorf("after renewing one host name, orders = %d; want 3, and the other host name's certificate unchanged",
			server.Orders())
	}

	checkKeysAreSecret(t, c)
}

// `pier cluster acme renew` deactivates the ACME account. Otherwise someone who has stolen the account key could order
// certificates without a challenge.
func TestRenewDeactivatesTheOldAccount(t *testing.T) {
	tier.Full(t)

	t.Parallel()
	server := Start(t, time.Hour)
	c := start(t, server, 1, host)
	waitServed(t, c, server, host, c.Nodes...)
	thief := &acme.Client{Key: accountKey(t, c), DirectoryURL: server.Directory, HTTPClient: server.http.Client()}
	if _, err := thief.AuthorizeOrder(t.Context(), acme.DomainIDs(host)); err != nil {
		t.Fatal(err)
	}
	if _, err := renew(t, c.Nodes[0]); err != nil {
		t.Fatal(err)
	}
	var refused *acme.Error
	if _, err := thief.AuthorizeOrder(t.Context(), acme.DomainIDs(host)); !errors.As(err, &refused) {
		t.Errorf("order with the old account key = %v, want the ACME server to refuse it", err)
	}
}

// storeUnfinishedOrder stores an unfinished order, as if a node had died during a challenge, and waits until all nodes
// have it.
func storeUnfinishedOrder(t *testing.T, c *harness.Cluster) {
	t.Helper()

	docs, err := c.Nodes[0].State().Documents(fsm.KindACME)
	if err != nil {
		t.Fatal(err)
	}

	doc := docs[slices.IndexFunc(docs, func(d fsm.Document) bool { return strings.HasPrefix(d.Name, "certificate:") })]
	var record map[string]any
	if err := json.Unmarshal(doc.Body, &record); err != nil {
		t.Fatal(err)
	}

	record["node"], record["lease"], record["token"] = "gone", time.Now().Add(time.Hour), "token"
	if doc.Body, err = json.Marshal(record); err != nil {
		t.Fatal(err)
	}

	command, err := fsm.Encode(fsm.CommandID{}, fsm.PutDocument{Document: doc, Overwrite: true})
	if err == nil {
		_, _, err = c.Nodes[0].Cluster().Propose(t.Context(), command)
	}
	if err != nil {
		t.Fatal(err)
	}

	c.Eventually("all nodes have the order", func() bool {
		return !slices.ContainsFunc(c.Nodes, func(x *harness.Node) bool {
			now, _, err := x.State().Document(fsm.KindACME, doc.Name)
			return err != nil || !bytes.Equal(now.Body, doc.Body)
		})
	})
}

// A node serves the existing certificate without the ACME server and without a quorum.
func TestCertificateIsServedWithoutACMEServerOrQuorum(t *testing.T) {
	tier.Full(t)

	t.Parallel()

	server := Start(t, time.Hour)
	c := start(t, server, 3, host)
	before := waitServed(t, c, server, host, c.Nodes...)

	server.SetDown(true)
	storeUnfinishedOrder(t, c)
	for _, x := range c.Nodes {
		x.Stop()
	}

	alone := c.Nodes[2]
	alone.Start()
	after := waitServed(t, c, server, host, alone)
	if !after.Equal(before) || server.Orders() != 1 {
		t.Errorf("after a restart: same certificate = %t, orders = %d, want true and 1", after.Equal(before), server.Orders())
	}

	// The node also responds to the challenge of the unfinished order, once its wait for a quorum has timed out.
	conn, err := tls.Dial("tcp", alone.Address(), &tls.Config{
		ServerName: host, NextProtos: []string{"acme-tls/1"}, InsecureSkipVerify: true,
	})
	if err != nil {
		t.Fatal(err)
	}
	_ = conn.Close()

	for token, want := range map[string]int{"token": http.StatusOK, "other": http.StatusNotFound} {
		url := "http://" + alone.HTTPAddress() + "/.well-known/acme-challenge/" + token
		r, err := http.NewRequest(http.MethodGet, url, nil)
		if err != nil {
			t.Fatal(err)
		}
		r.Host = host

		resp, err := http.DefaultClient.Do(r)
		if err != nil {
			t.Fatal(err)
		}
		_ = resp.Body.Close()
		if resp.StatusCode != want {
			t.Errorf("status for the challenge %q = %s, want %d", token, resp.Status, want)
		}
	}

	for _, x := range c.Nodes[:2] {
		x.Start()
	}
	c.WaitReady()
}

// If a node dies while it orders a certificate, another node must order the certificate instead.
func TestOrderOfADeadNodeIsTakenOver(t *testing.T) {
	tier.Full(t)

	t.Parallel()
	server := Start(t, time.Hour)
	silent, err := net.Listen("tcp", "127.0.0.1:0") // accepts connections and never answers
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = silent.Close() }()
	server.TLS.AddTarget(silent.Addr().String())

	// Start the nodes without routing ACME challenges to them, so that the certificate order hangs even if it begins
	// before all nodes are ready.
	c := startWithTargets(t, server, 3, func(string) {}, host)
	c.Eventually("the server starts the challenge", func() bool { return len(server.TLS.Used()) > 0 })
	var left []*harness.Node
	for _, x := range c.Nodes {
		if x.Logged("ordering a certificate") > 0 {
			x.Kill()
		} else {
			left = append(left, x)
		}
	}
	if len(left) != 2 {
		t.Fatalf("%d nodes are left after killing those that placed an order, want 2", len(left))
	}
	server.TLS.SetTargets(left[0].Address(), left[1].Address())
	waitServed(t, c, server, host, left...)
	for _, x := range c.Nodes {
		if !x.Running() {
			x.Start()
		}
	}
	waitServed(t, c, server, host, c.Nodes...)
	if n := server.Orders(); n != 2 {
		t.Errorf("certificate orders = %d, want 2: the dead node's and its replacement", n)
	}
}

// A node that can't reach the ACME server must still run, and report why it has no certificate. After a restart, it
// must order a certificate immediately.
func TestNodeWithoutACertificateReportsWhy(t *testing.T) {
	tier.Full(t)

	t.Parallel()

	server := Start(t, time.Hour)
	server.SetDown(true)
	c := start(t, server, 1, host)
	x := c.Nodes[0]

	c.Eventually("the node reports the failure", func() bool {
		fault := x.CertificateFault()
		return fault != nil && strings.Contains(fault.Error(), "reach the ACME server")
	})
	if x.Logged("could not get a certificate") == 0 {
		t.Error("the node didn't log that it could not get a certificate")
	}

	_, err := servedCertificate(server, x, host)
	var wrong x509.HostnameError
	if !errors.As(err, &wrong) || !strings.Contains(err.Error(), "no-certificate-yet.see-the-log-of-pier.invalid") {
		t.Errorf("TLS handshake without a certificate = %v, want a host name error that points to the node's log", err)
	}

	resp, err := http.Get("http://" + x.HTTPAddress() + "/healthz")
	if err != nil {
		t.Fatal(err)
	}
	_ = resp.Body.Close()

	x.Stop()
	server.SetDown(false)
	x.Start()
	waitServed(t, c, server, host, x)
	c.Eventually("the fault is gone", func() bool { return x.CertificateFault() == nil })
}

// Pushes and pulls succeed while a certificate is replaced. Every request uses a new connection.
func TestCertificateRenewalFailsNoPushOrPull(t *testing.T) {
	tier.Full(t)

	t.Parallel()

	server := Start(t, time.Hour)
	c := start(t, server, 3, host)
	before := waitServed(t, c, server, host, c.Nodes...)
	fresh := &http.Client{Transport: &http.Transport{
		DisableKeepAlives: true, TLSClientConfig: &tls.Config{ServerName: host, RootCAs: server.Roots},
	}}

	renewed := make(chan error, 1)
	go func() {
		_, err := renew(t, c.Nodes[0])
		renewed <- err
	}()

	for i, done := 0, false; !done; i++ {
		select {
		case err := <-renewed:
			if err != nil {
				t.Fatal(err)
			}
			done = true // The loop ends after one more push and pull.
		default:
		}

		image := harness.NewImage("team/app", fmt.Sprintf("t%d", i), 1000)
		if err := c.Nodes[i%3].Over(fresh).Push(image); err != nil {
			t.Fatalf("push %d during the renewal failed: %v", i, err)
		}
		if err := c.Nodes[(i+1)%3].Over(fresh).Pull(image); err != nil {
			t.Fatalf("pull %d during the renewal failed: %v", i, err)
		}
	}

	if after := waitServed(t, c, server, host, c.Nodes...); after.Equal(before) || server.Orders() != 2 {
		t.Errorf("after the renewal: same certificate = %v, orders = %d, want false and 2",
			after.Equal(before), server.Orders())
	}

	checkKeysAreSecret(t, c)
}

// A restored backup may contain an ACME account that has since been deactivated. Renewals must recover from that.
func TestRenewalRecoversFromADeactivatedAccount(t *testing.T) {
	tier.Full(t)

	t.Parallel()

	server := Start(t, time.Hour)
	c := start(t, server, 1, host)
	x := c.Nodes[0]
	waitServed(t, c, server, host, x)

	documents, err := x.State().Documents(fsm.KindACME)
	c.Must(err)
	_, err = renew(t, x)
	c.Must(err)

	for _, d := range documents {
		cmd, err := fsm.Encode(fsm.CommandID{}, fsm.PutDocument{Document: d, Overwrite: true})
		c.Must(err)
		_, _, err = x.Cluster().Propose(t.Context(), cmd)
		c.Must(err)
	}

	// The first renewal may fail, because only then does the node learn that its ACME account is deactivated.
	_, _ = renew(t, x, host)
	_, err = renew(t, x, host)
	c.Must(err)
}

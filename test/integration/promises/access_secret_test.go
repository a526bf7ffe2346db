package promises

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/base64"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"pier/api/access/auth"
	"pier/api/client"
	"pier/cluster/transport"
	"pier/cmd/pier/config"
	"pier/fsm"
	"pier/test/kit/bubble"
	"pier/test/kit/harness"
	"pier/test/kit/tier"
)

// rotating is a cluster with access control, HTTPS with its own CA, and a separate secret file for each node.
type rotating struct {
	*securedCluster
	before transport.Secrets
	roots  atomic.Pointer[x509.CertPool] // the CAs that its clients trust now
	ops    atomic.Int64
}

func startRotating(t *testing.T) *rotating {
	t.Helper()

	r := &rotating{}
	var once sync.Once
	c := harness.StartConfigured(t, 3, func(x *harness.Node, cfg *config.Config) {
		shared, err := transport.LoadSecrets(cfg.ClusterSecretFile)
		if err != nil {
			return // this node forms its own cluster
		}
		once.Do(func() { r.before = shared })

		cfg.Access.TLS, cfg.Access.Hostnames = "auto", []string{"registry.lan"}
		cfg.ClusterSecretFile = filepath.Join(x.Dir, "its.secret")
		if _, err := os.Stat(cfg.ClusterSecretFile); err != nil {
			if err := errors.Join(os.MkdirAll(x.Dir, 0o700),
				transport.SaveSecrets(cfg.ClusterSecretFile, r.before)); err != nil {
				t.Errorf("writing the node's secret file: %v", err)
			}
		}
	})

	r.securedCluster = &securedCluster{Cluster: c, img: harness.NewImage("team/app", "1", 100<<10)}
	r.roots.Store(r.ca(c.Nodes[0]))
	r.root = r.user("root")

	for _, x := range c.Nodes {
		c.Eventually(x.Name+" knows root", func() bool {
			return r.clientVia(x, r.client(true)).As(r.root.basic()).Push(r.img) == nil
		})
	}
	return r
}

// ca returns the CA that a node tells clients to trust.
func (r *rotating) ca(x *harness.Node) *x509.CertPool {
	r.T.Helper()
	a, err := client.GetCA.Do(context.WithoutCancel(r.T.Context()), x.Control(), client.None{})
	r.Must(err)
	pool := x509.NewCertPool()
	pool.AppendCertsFromPEM([]byte(a.PEM))
	return pool
}

// client returns a client that trusts the current roots at each handshake. If fickle is true, it opens a new connection
// for each request.
func (r *rotating) client(fickle bool) *http.Client {
	transport := &http.Transport{DisableKeepAlives: fickle, ForceAttemptHTTP2: !fickle, TLSClientConfig: &tls.Config{
		InsecureSkipVerify: true, // VerifyConnection checks the certificate against the current roots.
		VerifyConnection:   func(s tls.ConnectionState) error { return verifyServerCert(r.roots.Load(), s) },
	}}
	transport.DialContext = r.DialContext
	r.T.Cleanup(transport.CloseIdleConnections)
	return &http.Client{Transport: transport}
}

// verifyServerCert returns an error unless the server's certificate is valid for registry.lan under the given roots.
func verifyServerCert(roots *x509.CertPool, s tls.ConnectionState) error {
	between := x509.NewCertPool()
	for _, c := range s.PeerCertificates[1:] {
		between.AddCert(c)
	}
	_, err := s.PeerCertificates[0].Verify(x509.VerifyOptions{
		Roots: roots, Intermediates: between, DNSName: "registry.lan",
	})
	return err
}

// clientVia returns a registry client for a node that sends its requests through h.
func (r *rotating) clientVia(x *harness.Node, h *http.Client) *harness.Client {
	return x.Client.Over(h)
}

// token requests a token to push and pull with.
func (r *rotating) token(x *harness.Client, form url.Values) (access, refresh string, err error) {
	return tokens(x, "pull,push", form)
}

// passwordForm returns the form that requests tokens with root's password.
func (r *rotating) passwordForm() url.Values {
	return url.Values{
		"grant_type": {"password"}, "username": {r.root.name}, "password": {r.root.secret}, "access_type": {"offline"},
		"client_id": {"pier"},
	}
}

// startTraffic pushes and pulls until it is stopped. Each time it gets a token from one node, pushes through another
// and pulls from a third. It never retries.
func (r *rotating) startTraffic(workers int) (stop func()) {
	ctx, cancel := context.WithCancel(context.WithoutCancel(r.T.Context()))
	var group sync.WaitGroup

	for w := range workers {
		h := r.client(w%2 == 0)
		group.Go(func() {
			for i := 0; ctx.Err() == nil; i++ {
				nodes := slices.Clone(r.Nodes[:3])
				rand.Shuffle(len(nodes), func(i, j int) { nodes[i], nodes[j] = nodes[j], nodes[i] })

				token, _, err := r.token(r.clientVia(nodes[0], h), r.passwordForm())
				img := harness.NewImage("team/app", fmt.Sprintf("%d-%d", w, i), 1000+rand.IntN(20_000))
				if err == nil {
					err = r.clientVia(nodes[1], h).As("Bearer " + token).Push(img)
				}
				if err == nil {
					err = r.clientVia(nodes[2], h).As("Bearer " + token).Pull(img)
				}

				if err != nil {
					r.T.Errorf("worker %d failed to log in, push or pull: %v", w, err)
					return
				}

				r.ops.Add(1)
				time.Sleep(rand.N(100 * time.Millisecond))
			}
		})
	}

	stop = sync.OnceFunc(func() {
		cancel()
		group.Wait()
	})
	r.T.Cleanup(stop)
	return stop
}

// waitForTraffic waits for twenty more pushes and pulls.
func (r *rotating) waitForTraffic() {
	r.T.Helper()
	before := r.ops.Load()
	r.Eventually("twenty more pushes and pulls complete", func() bool { return r.ops.Load() > before+20 || r.T.Failed() })
}

func (r *rotating) status(x *harness.Node) client.SecretStatus {
	s, err := client.GetSecretStatus.Do(context.WithoutCancel(r.T.Context()), x.Control(), client.None{})
	if err != nil {
		r.T.Log(err)
	}
	return s
}

// waitForStep waits until every node has completed a step of the rotation.
func (r *rotating) waitForStep(step string) {
	r.T.Helper()
	r.Eventually("the rotation completes the step "+step, func() bool {
		for _, x := range r.Nodes[:3] {
			s := r.status(x)
			if s.Step != step || slices.ContainsFunc(s.Nodes, func(n client.SecretNode) bool { return !n.Done }) {
				return false
			}
		}
		return true
	})
}

// forgeToken returns an access token that is made with the given secrets, without a login.
func (r *rotating) forgeToken(secrets transport.Secrets) string {
	keys, err := auth.NewKeys(secrets.TokenSeeds())
	r.Must(err)
	access, err := r.Nodes[0].State().Access()
	r.Must(err)
	i := slices.IndexFunc(access.Principals, func(p fsm.Principal) bool { return p.Name == r.root.name })
	c := auth.Caller{Kind: auth.KindUser, Name: r.root.name, Generation: access.Principals[i].Generation}
	t, err := keys.Issue(auth.UseAccess, c, []auth.Scope{auth.RepositoryScope("team/app", auth.Pull)}, time.Now(),
		time.Hour)
	r.Must(err)
	return t.Text
}

// The cluster's secret is replaced while clients push and pull by HTTPS with tokens, and no request fails. While the
// old secret is still valid, clients may trust only the old CA or only the new one, and old logins work. Afterwards the
// nodes refuse everything that was made with the old secret: tokens, logins and invites. They also no longer use
// certificates of the old CA.
func TestSecretRotatesUnderPushesAndPulls(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		r := startRotating(t)
		ctx := t.Context()
		old := r.roots.Load()
		fickle := r.client(true)
		_, refresh, err := r.token(r.clientVia(r.Nodes[0], fickle), r.passwordForm())
		r.Must(err)
		again := url.Values{"grant_type": {"refresh_token"}, "refresh_token": {refresh}}
		invite, err := client.CreateInvite.Do(ctx, r.Nodes[1].Control(), client.InviteRequest{})
		r.Must(err)
		forged := r.forgeToken(r.before)
		pull := "/v2/team/app/manifests/" + r.img.Digest.String()

		stop := r.startTraffic(4)
		begun := time.Now()
		_, err = client.RotateSecret.Do(ctx, r.Nodes[2].Control(), client.RotateSecretRequest{Grace: "0"})
		r.Must(err)
		r.waitForStep("keep")
		t.Logf("all nodes use the new secret after %s", time.Since(begun))
		for _, x := range r.Nodes[:3] {
			if _, _, err := r.token(r.clientVia(x, fickle), again); err != nil {
				t.Errorf("%s: using an old refresh token during the grace period = %v, want success", x.Name, err)
			}
			if _, _, err := r.clientVia(x, fickle).As("Bearer "+forged).Want(200, "GET", pull, nil); err != nil {
				t.Errorf("pull with an old token during the grace period: %v; want status 200", err)
			}
		}
		fresh := r.ca(r.Nodes[0])
		if fresh.Equal(old) {
			t.Error("the CA is unchanged after rotating the cluster secret, want a new CA")
		}
		r.roots.Store(fresh) // from now on, clients trust only the new CA
		r.waitForTraffic()
		// Pause the traffic while the grace period passes, because nothing changes until it ends.
		stop()
		time.Sleep(time.Until(begun.Add(6*time.Minute - time.Second)))
		stop = r.startTraffic(4)
		r.waitForStep("done")
		t.Logf("the old secret is gone after %s", time.Since(begun))
		r.waitForTraffic()
		stop()
		t.Logf("%d times an image was pushed and pulled, and no request failed", r.ops.Load())

		for _, x := range r.Nodes[:3] {
			if _, _, err := r.token(r.clientVia(x, fickle), again); !errors.Is(err, errRefused) {
				t.Errorf("%s: using an old refresh token after the grace period = %v, want a refusal", x.Name, err)
			}
			if _, _, err := r.clientVia(x, fickle).As("Bearer "+forged).Want(401, "GET", pull, nil); err != nil {
				t.Errorf("pull with an old token after the grace period: %v; want status 401", err)
			}
			if tls.Client(r.Dial(x.Address()), &tls.Config{RootCAs: old, ServerName: "registry.lan"}).Handshake() == nil {
				t.Errorf("%s: a TLS handshake that trusts only the old CA succeeded after the rotation, want an error", x.Name)
			}
		}
		r.checkNoSecretsLeak()
		alone := r.StartAlone()
		if alone.Join(client.JoinRequest{Token: invite.Token}) == nil {
			t.Error("joining with an invite from before the secret rotation succeeded, want an error")
		}
		alone.Kill()
		for _, x := range r.Nodes[:3] {
			x.Kill()
		}
		for _, x := range r.Nodes[:3] {
			x.Start()
		}
		r.WaitReady()
		for _, x := range r.Nodes[:3] {
			r.Must(r.Patiently(func() error { return r.clientVia(x, r.client(true)).As(r.root.basic()).Pull(r.img) }))
		}
	})
}

// checkNoSecretsLeak checks that the cluster's secrets aren't in the Raft log, the state, the audit log and the nodes'
// logs.
func (r *rotating) checkNoSecretsLeak() {
	r.T.Helper()

	now, err := transport.LoadSecrets(filepath.Join(r.Nodes[0].Dir, "its.secret"))
	r.Must(err)

	for _, x := range r.Nodes[:3] {
		for _, secret := range append(slices.Clone(now), r.before...) {
			text := base64.StdEncoding.EncodeToString(secret)
			for _, name := range []string{"raft.db", "raft.db-journal", "state.db", "audit.log"} {
				data, err := os.ReadFile(filepath.Join(x.Dir, name))
				if err != nil && name != "audit.log" {
					r.T.Errorf("reading a file to search it for secrets: %v", err)
				}
				if bytes.Contains(data, secret) || bytes.Contains(data, []byte(text)) {
					r.T.Errorf("%s: a secret of the cluster is in %s", x.Name, name)
				}
			}

			if x.Logged(text) > 0 {
				r.T.Errorf("%s has a secret of the cluster in its log", x.Name)
			}
		}
	}
}

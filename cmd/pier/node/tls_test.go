package node

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"net"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"pier/api/client"
	"pier/cmd/pier/config"
)

// run starts a node and waits until it accepts pushes. The node stops with the test.
func run(t *testing.T, edit func(*config.Config)) *Node {
	t.Helper()
	cfg := config.Default()
	cfg.DataDir, cfg.Listen, cfg.ClusterListen = filepath.Join(t.TempDir(), "data"), "127.0.0.1:0", "127.0.0.1:0"
	edit(&cfg)
	n, err := New(cfg, Options{})
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan error, 1)
	go func() { done <- n.Run(ctx) }()
	t.Cleanup(func() {
		cancel()
		if err := <-done; err != nil {
			t.Error(err)
		}
	})
	select {
	case <-n.Ready():
	case <-t.Context().Done():
		t.Fatal("the node does not get ready")
	}
	return n
}

// A node with --tls auto and an administrator in its settings is never open and never serves HTTP.
func TestTLSAutoWithAdministrator(t *testing.T) {
	password := filepath.Join(t.TempDir(), "password")
	if err := os.WriteFile(password, []byte("correct horse\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	var dir string
	n := run(t, func(c *config.Config) {
		dir = c.DataDir
		c.Access = config.Access{TLS: "auto", Hostnames: []string{"registry.lan"}, AdminUser: "root",
			AdminPasswordFile: password}
	})
	control := client.New(client.Options{Socket: filepath.Join(dir, SocketName)})
	ca, err := client.GetCA.Do(t.Context(), control, client.None{})
	if err != nil {
		t.Fatal(err)
	}
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM([]byte(ca.PEM))
	transport := &http.Transport{TLSClientConfig: &tls.Config{RootCAs: roots, ServerName: "registry.lan"},
		ForceAttemptHTTP2: true}
	defer transport.CloseIdleConnections()
	ask := func(url, user string) *http.Response {
		t.Helper()
		r, err := http.NewRequestWithContext(t.Context(), http.MethodGet, url+"/v2/", nil)
		if err != nil {
			t.Fatal(err)
		}
		if user != "" {
			r.SetBasicAuth(user, "correct horse")
		}
		resp, err := (&http.Client{Transport: transport}).Do(r)
		if err != nil {
			t.Fatal(err)
		}
		_ = resp.Body.Close()
		return resp
	}
	for { // the administrator is added once the node is ready
		if a, err := client.ListAccess.Do(t.Context(), control, client.None{}); err != nil {
			t.Fatal(err)
		} else if len(a.Principals) > 0 {
			break
		}
	}
	if resp := ask(n.URL(), ""); resp.StatusCode != 401 ||
		!strings.Contains(resp.Header.Get("WWW-Authenticate"), `realm="https://`) || resp.ProtoMajor != 1 {
		t.Errorf("without a login: %s %s %v", resp.Proto, resp.Status, resp.Header)
	}
	if resp := ask(n.URL(), "root"); resp.StatusCode != 200 {
		t.Errorf("the administrator: %s", resp.Status)
	}
	if resp := ask(strings.Replace(n.URL(), "https", "http", 1), "root"); resp.StatusCode != 400 {
		t.Errorf("plain HTTP: %s", resp.Status)
	}
}

// A proxy on the node's machine forwards HTTP and HTTPS from other machines. Passwords are accepted only over HTTPS,
// and clients that used HTTPS are never sent to HTTP. Without a proxy, clients on the machine can log in.
func TestLoginsThroughAProxy(t *testing.T) {
	var dir string
	n := run(t, func(c *config.Config) { dir = c.DataDir })
	control := client.New(client.Options{Socket: filepath.Join(dir, SocketName)})
	if _, err := client.AddUser.Do(t.Context(), control,
		client.UserRequest{Name: "root", Password: "correct horse"}); err != nil {
		t.Fatal(err)
	}
	target, err := url.Parse(n.URL())
	if err != nil {
		t.Fatal(err)
	}
	proxy := &httputil.ReverseProxy{Rewrite: func(r *httputil.ProxyRequest) {
		r.SetURL(target)
		r.SetXForwarded()
		r.Out.Host = "registry.lan"
	}}
	plain, secure := httptest.NewServer(proxy), httptest.NewTLSServer(proxy)
	defer plain.Close()
	defer secure.Close()
	for _, x := range []struct {
		url, challenge string
		login          int
	}{
		{n.URL(), `Bearer realm="` + n.URL() + `/token",service="pier"`, 200},
		{secure.URL, `Bearer realm="https://registry.lan/token",service="pier"`, 200}, {plain.URL, "", 426},
	} {
		r, err := http.NewRequestWithContext(t.Context(), http.MethodGet, x.url+"/v2/", nil)
		if err != nil {
			t.Fatal(err)
		}
		asked, err := secure.Client().Do(r)
		if err != nil {
			t.Fatal(err)
		}
		r.SetBasicAuth("root", "correct horse")
		login, err := secure.Client().Do(r)
		if err != nil {
			t.Fatal(err)
		}
		_, _ = asked.Body.Close(), login.Body.Close()
		if got := asked.Header.Get("WWW-Authenticate"); got != x.challenge || login.StatusCode != x.login {
			t.Errorf("%s: the challenge is %q, and the login gets %s", x.url, got, login.Status)
		}
	}
}

// In a container, a node listens on all addresses but may be reachable only from its machine. With users and without
// TLS it must start there, and clients on the machine can log in.
func TestUsersWithoutTLS(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "data")
	for _, start := range []string{"first", "second"} {
		t.Run(start, func(t *testing.T) {
			n := run(t, func(c *config.Config) { c.Listen, c.DataDir = "0.0.0.0:0", dir })
			if start == "first" {
				control := client.New(client.Options{Socket: filepath.Join(dir, SocketName)})
				if _, err := client.AddUser.Do(t.Context(), control,
					client.UserRequest{Name: "root", Password: "correct horse"}); err != nil {
					t.Fatal(err)
				}
			}
			_, port, err := net.SplitHostPort(n.Address())
			if err != nil {
				t.Fatal(err)
			}
			r, err := http.NewRequestWithContext(t.Context(), http.MethodGet, "http://127.0.0.1:"+port+"/v2/", nil)
			if err != nil {
				t.Fatal(err)
			}
			r.SetBasicAuth("root", "correct horse")
			resp, err := http.DefaultClient.Do(r)
			if err != nil {
				t.Fatal(err)
			}
			_ = resp.Body.Close()
			if resp.StatusCode != http.StatusOK {
				t.Errorf("a login on the node's machine: %s", resp.Status)
			}
		})
	}
}

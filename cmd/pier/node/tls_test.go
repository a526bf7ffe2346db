package node

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"net"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"pier/api/client"
	"pier/cmd/pier/config"
	"pier/test/kit/bubble"
	"pier/test/kit/wait"
)

// A node with --tls auto and an administrator in its settings is never open and never serves HTTP.
func TestAutoTLSWithAdminUserRequiresHTTPSAndLogin(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		password := filepath.Join(t.TempDir(), "password")
		if err := os.WriteFile(password, []byte("correct horse\n"), 0o600); err != nil {
			t.Fatal(err)
		}

		n := startNode(t, func(c *config.Config) {
			c.Access = config.Access{TLS: "auto", Hostnames: []string{"registry.lan"}, AdminUser: "root",
				AdminPasswordFile: password}
		})

		control := controlOf(n)
		ca, err := client.GetCA.Do(t.Context(), control, client.None{})
		if err != nil {
			t.Fatal(err)
		}
		roots := x509.NewCertPool()
		roots.AppendCertsFromPEM([]byte(ca.PEM))
		h := clientOf(t, n, &tls.Config{RootCAs: roots, ServerName: "registry.lan"})

		ask := func(url, user string) *http.Response {
			t.Helper()
			r, err := http.NewRequestWithContext(t.Context(), http.MethodGet, url+"/v2/", nil)
			if err != nil {
				t.Fatal(err)
			}
			if user != "" {
				r.SetBasicAuth(user, "correct horse")
			}

			resp, err := h.Do(r)
			if err != nil {
				t.Fatal(err)
			}
			_ = resp.Body.Close()
			return resp
		}

		wait.Until(t, time.Minute, "the administrator is added", func() error {
			a, err := client.ListAccess.Do(t.Context(), control, client.None{})
			if err != nil {
				t.Fatal(err)
			}
			if len(a.Principals) == 0 {
				return errors.New("there is no user")
			}
			return nil
		})

		if resp := ask(n.URL(), ""); resp.StatusCode != 401 ||
			!strings.Contains(resp.Header.Get("WWW-Authenticate"), `realm="https://`) || resp.ProtoMajor != 1 {
			t.Errorf("an anonymous request = %s %s %v, want HTTP/1 and 401 with an HTTPS realm",
				resp.Proto, resp.Status, resp.Header)
		}
		if resp := ask(n.URL(), "root"); resp.StatusCode != 200 {
			t.Errorf("the administrator's request = %s, want 200", resp.Status)
		}

		if resp := ask(strings.Replace(n.URL(), "https", "http", 1), "root"); resp.StatusCode != 400 {
			t.Errorf("a request over plain HTTP = %s, want 400", resp.Status)
		}
	})
}

// A proxy on the node's machine forwards HTTP and HTTPS from other machines. Passwords are accepted only over HTTPS,
// and clients that used HTTPS are never sent to HTTP. Without a proxy, clients on the machine can log in.
func TestLoginThroughProxyRequiresHTTPS(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		n := startNode(t, func(*config.Config) {})
		control := controlOf(n)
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
		proxy.Transport = clientOf(t, n, nil).Transport

		newProxy := func() *httptest.Server {
			lis, err := n.opts.Network.Listen("127.0.0.1:0")
			if err != nil {
				t.Fatal(err)
			}
			return &httptest.Server{Listener: lis, Config: &http.Server{Handler: proxy}}
		}

		plain, secure := newProxy(), newProxy()
		plain.Start()
		secure.StartTLS()
		h := clientOf(t, n, secure.Client().Transport.(*http.Transport).TLSClientConfig)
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

			asked, err := h.Do(r)
			if err != nil {
				t.Fatal(err)
			}

			r.SetBasicAuth("root", "correct horse")
			login, err := h.Do(r)
			if err != nil {
				t.Fatal(err)
			}
			_, _ = asked.Body.Close(), login.Body.Close()

			if got := asked.Header.Get("WWW-Authenticate"); got != x.challenge || login.StatusCode != x.login {
				t.Errorf("%s: challenge = %q and login = %s, want %q and %d", x.url, got, login.Status, x.challenge, x.login)
			}
		}
	})
}

// In a container, a node listens on all addresses but may be reachable only from its machine. With users and without
// TLS it must start there, and clients on the machine can log in.
func TestLocalClientsCanLogInWithoutTLS(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "data")
	for _, start := range []string{"first", "second"} {
		bubble.Serial(t, func(t *testing.T) {
			n := startNode(t, func(c *config.Config) { c.Listen, c.DataDir = "0.0.0.0:0", dir })
			if start == "first" {
				control := controlOf(n)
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

			resp, err := clientOf(t, n, nil).Do(r)
			if err != nil {
				t.Fatal(err)
			}
			_ = resp.Body.Close()

			if resp.StatusCode != http.StatusOK {
				t.Errorf("a login on the node's machine after the %s start: %s, want 200", start, resp.Status)
			}
		})
	}
}

//go:build e2e

package proxies

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/google/go-containerregistry/pkg/authn"
	"github.com/google/go-containerregistry/pkg/name"
	"github.com/google/go-containerregistry/pkg/v1/random"
	"github.com/google/go-containerregistry/pkg/v1/remote"
	"github.com/google/go-containerregistry/pkg/v1/types"
	"github.com/google/go-containerregistry/pkg/v1/validate"

	"pier/test/kit/ports"
	"pier/test/kit/process"
	"pier/test/kit/testca"
	"pier/test/kit/wait"
)

const (
	password    = "a password for the test"
	waitTimeout = 3 * time.Minute
)

// proxy has a proxy's heading in the manual, its configuration file and its command. The configuration from the manual
// replaces the %s.
type proxy struct{ heading, file, command string }

var (
	nginx = proxy{"nginx", "daemon off; pid pid; events {} http { access_log off; %s }",
		"/usr/sbin/nginx -e stderr -p . -c config"}
	caddy = proxy{"Caddy", "{\nadmin off\nauto_https disable_redirects\n}\n%s",
		"caddy run --adapter caddyfile --config config"}
	haproxy = proxy{"HAProxy", "%s", "/usr/sbin/haproxy -db -f config"}
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// With each reverse proxy configuration from the manual, a client can log in, push and pull, and can still pull with
// two of three nodes down, once the operator has allowed that. The test changes only the addresses and paths in those
// configurations.
func TestDocumentedProxiesWork(t *testing.T) {
	ca := testca.NewCA("test", time.Hour)
	pair := ca.Sign(&x509.Certificate{DNSNames: []string{"registry.lan"}})

	var claim ports.Claim
	defer claim.Release()

	for _, p := range []proxy{nginx, caddy, haproxy} {
		t.Run(p.heading, func(t *testing.T) {
			port, err := claim.Take()
			must(t, err)

			nodes := startNodes(t, process.Config{})
			p.start(t, p.example(t, nodes, port), pair.PEM(), pair.KeyPEM())
			p.pushAndPull(t, ca, fmt.Sprint("127.0.0.1:", port), nodes)
		})
	}
}

// startNodes starts three nodes that trust a local proxy, and adds the user root.
func startNodes(t *testing.T, cfg process.Config) []*process.Node {
	cfg.Nodes = 3
	cfg.Args = append(cfg.Args, "--trusted-proxies", "127.0.0.1/32")

	c := process.StartForTest(t, cfg)
	_, err := c.Nodes[0].PierWithInput(t.Context(), password, "user", "add", "root", "--password-stdin")
	must(t, err)
	return c.Nodes
}

// example returns the manual's configuration, with the addresses of the nodes and a local port.
func (p proxy) example(t *testing.T, nodes []*process.Node, port int) string {
	manual, err := os.ReadFile("../../../../docs/guides/proxies.md")
	must(t, err)

	block := regexp.MustCompile("(?s)### " + p.heading + "\n.*?```\\w*\n(.*?)```").FindSubmatch(manual)
	if block == nil {
		t.Fatal("docs/guides/proxies.md has no configuration for this proxy")
	}

	host := func(i int) string { return strings.TrimPrefix(nodes[i].URL, "http://") }
	address := fmt.Sprint("127.0.0.1:", port)
	return strings.NewReplacer(
		"10.0.0.11:5000", host(0), "10.0.0.12:5000", host(1), "10.0.0.13:5000", host(2),
		"listen 443", "listen "+address,
		"bind :443", "bind "+address, "registry.lan {", fmt.Sprintf("registry.lan:%d {\nbind 127.0.0.1", port),
	).Replace(string(block[1]))
}

// start runs the proxy until the test ends. The certificates and the key are in PEM format.
func (p proxy) start(t *testing.T, config, certificates, key string) {
	dir := t.TempDir()
	for file, text := range map[string]string{
		"config":       fmt.Sprintf(p.file, strings.ReplaceAll(config, "/etc/ssl", dir)),
		"registry.crt": certificates,
		"registry.key": key,
		"registry.pem": certificates + key,
	} {
		must(t, os.WriteFile(filepath.Join(dir, file), []byte(text), 0o600))
	}

	command := strings.Fields(p.command)
	proxy := exec.CommandContext(t.Context(), command[0], command[1:]...)
	proxy.Dir, proxy.Stderr, proxy.Env = dir, t.Output(), append(os.Environ(), "HOME="+dir)
	// SIGTERM lets nginx stop its worker processes.
	proxy.Cancel = func() error { return proxy.Process.Signal(syscall.SIGTERM) }
	proxy.WaitDelay = time.Minute
	must(t, proxy.Start())
	t.Cleanup(func() { _ = proxy.Wait() })
}

// pushAndPull pushes and pulls an image through the proxy, with a layer that exceeds nginx's default body size limit.
// It also kills all nodes but the first, and checks that pulls still work.
func (p proxy) pushAndPull(t *testing.T, ca *testca.Pair, address string, nodes []*process.Node) {
	roots := x509.NewCertPool()
	roots.AddCert(ca.Certificate)
	transport := &http.Transport{
		TLSClientConfig: &tls.Config{RootCAs: roots}, DisableKeepAlives: true,
		DialContext: func(ctx context.Context, network, _ string) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, network, address)
		},
	}

	wait.Until(t, waitTimeout, "the proxy is ready", func() error {
		resp, err := (&http.Client{Transport: transport}).Get("https://registry.lan/readyz")
		if err != nil {
			return err
		}
		if _ = resp.Body.Close(); resp.StatusCode != http.StatusOK {
			return fmt.Errorf("GET /readyz = %s, want 200", resp.Status)
		}
		return nil
	})

	ref, err := name.ParseReference("registry.lan/app:1")
	must(t, err)
	img, err := random.Image(3<<20, 1)
	must(t, err)

	if remote.Write(ref, img, remote.WithTransport(transport)) == nil {
		t.Error("a push through the proxy succeeded without credentials, want a refusal")
	}

	login := remote.WithAuth(&authn.Basic{Username: "root", Password: password})
	must(t, remote.Write(ref, img, remote.WithTransport(transport), login))

	pull := func() {
		pulled, err := remote.Image(ref, remote.WithTransport(transport), login)
		must(t, err)
		must(t, validate.Image(pulled))
	}
	pull()

	wait.Until(t, waitTimeout, "all blobs are replicated", func() error {
		status, err := nodes[0].Status(t.Context())
		if status.Copying != nil {
			return errors.New("the nodes are still copying")
		}
		return err
	})
	must(t, errors.Join(nodes[1].Kill(), nodes[2].Kill()))

	wait.Until(t, waitTimeout, "the proxy refuses clients", func() error {
		return checkRefusal(&http.Client{Transport: transport}, p != caddy) // Caddy sends an empty response of its own.
	})
	_, err = nodes[0].Pier(t.Context(), "cluster", "serve-stale")
	must(t, err)

	// Check that the last node's refusal of a push reaches the client. The node refuses only after ten seconds, by which
	// time the proxy can reach it only through its fallback configuration.
	layer, err := random.Layer(1, types.OCILayer)
	must(t, err)
	wait.Until(t, waitTimeout, "the last node refuses pushes", func() error {
		ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
		defer cancel()

		err := remote.WriteLayer(ref.Context(), layer, remote.WithTransport(transport), login,
			remote.WithContext(ctx), remote.WithRetryBackoff(remote.Backoff{Steps: 1}))
		if !strings.Contains(fmt.Sprint(err), "this node reaches no majority") {
			return errors.Join(errors.New("the push wasn't refused for the lack of a quorum"), err)
		}
		return nil
	})
	pull()
}

// checkRefusal returns nil if the proxy responds with status 503 and, if namesRemedy is true, says what to do about it.
func checkRefusal(client *http.Client, namesRemedy bool) error {
	resp, err := client.Get("https://registry.lan/v2/")
	if err != nil {
		return err
	}

	body, err := io.ReadAll(resp.Body)
	if err := errors.Join(err, resp.Body.Close()); err != nil {
		return err
	}

	hasRemedy := strings.Contains(string(body), "pier cluster serve-stale")
	if resp.StatusCode != http.StatusServiceUnavailable || (namesRemedy && !hasRemedy) {
		return fmt.Errorf("GET /v2/ = %s with the body %q, want status 503 and the remedy", resp.Status, body)
	}
	return nil
}

//go:build e2e

package replication

import (
	"crypto/tls"
	"crypto/x509"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/go-jose/go-jose/v4"
	"golang.org/x/crypto/bcrypt"

	"pier/test/kit/oidc"
	"pier/test/kit/ports"
	"pier/test/kit/process"
	"pier/test/kit/testca"
	"pier/test/kit/wait"
)

// The destination's account may pull and push below acme/, but can neither delete nor list repositories.
const (
	user         = "hq"
	userPassword = "the destination's password"
	tokenIssuer  = "tokens"
)

// kinds has a function that starts each kind of destination.
func kinds() map[string]func(*destination) {
	all := map[string]func(*destination){
		"distribution-password": (*destination).startWithPassword,
		"distribution-tokens":   (*destination).startWithTokens,
		"pier":                  (*destination).startPier,
	}
	if os.Getenv("ZOT") != "" {
		all["zot"] = (*destination).startZot
	}
	return all
}

// destination is a registry behind a proxy, which adds TLS and records the requests.
type destination struct {
	t   testing.TB
	dir string
	ca  *testca.Pair
	// url is that of the proxy, and address that of the registry.
	url, address string
	password     string
	// start starts the registry with the data that it has, and kill ends it abruptly.
	start, kill func()

	mu       sync.Mutex
	requests []string
}

func startDestination(t testing.TB, kind func(*destination)) *destination {
	d := &destination{t: t, dir: t.TempDir(), address: ports.Address(t), password: userPassword}
	d.ca = testca.NewCA(tokenIssuer, 24*time.Hour)
	d.write("ca.pem", d.ca.PEM())

	pair := d.ca.Sign(&x509.Certificate{
		IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1)}, NotBefore: d.ca.NotBefore, NotAfter: d.ca.NotAfter,
	})

	front := httptest.NewUnstartedServer(d.proxy())
	front.TLS = &tls.Config{Certificates: []tls.Certificate{*pair.TLS()}}
	front.Config.ErrorLog = log.New(io.Discard, "", 0)
	front.StartTLS()
	t.Cleanup(front.Close)
	d.url = front.URL

	kind(d)
	d.write("password", d.password)
	return d
}

func (d *destination) write(name, text string) string {
	path := filepath.Join(d.dir, name)
	must(d.t, os.WriteFile(path, []byte(text), 0o600))
	return path
}

// flags returns the flags with which `pier export` and `pier import` reach the destination.
func (d *destination) flags() []string {
	return []string{
		"--user", user, "--password-file", filepath.Join(d.dir, "password"), "--ca", filepath.Join(d.dir, "ca.pem"),
	}
}

func (d *destination) proxy() http.HandlerFunc {
	proxy := &httputil.ReverseProxy{
		Rewrite: func(r *httputil.ProxyRequest) {
			r.SetURL(&url.URL{Scheme: "http", Host: d.address})
			r.SetXForwarded()
			r.Out.Host = r.In.Host
		},
		ErrorLog: log.New(io.Discard, "", 0),
	}

	return func(w http.ResponseWriter, r *http.Request) {
		d.mu.Lock()
		d.requests = append(d.requests, r.Method+" "+r.URL.Path)
		d.mu.Unlock()

		switch {
		case r.URL.Path == "/tokens":
			d.issueToken(w, r)
		case strings.HasPrefix(r.URL.Path, "/v2/acme/uncreated/"):
			// Amazon ECR responds like this until someone has created the repository.
			w.WriteHeader(http.StatusNotFound)
			fmt.Fprint(w, `{"errors":[{"code":"NAME_UNKNOWN","message":"the repository doesn't exist"}]}`)
		default:
			proxy.ServeHTTP(w, r)
		}
	}
}

// takeRequests returns the requests since the last call that begin with one of the prefixes, as "METHOD PATH".
func (d *destination) takeRequests(prefixes ...string) []string {
	d.mu.Lock()
	defer d.mu.Unlock()

	requests := d.requests
	d.requests = nil
	return slices.DeleteFunc(requests, func(request string) bool {
		return !slices.ContainsFunc(prefixes, func(prefix string) bool { return strings.HasPrefix(request, prefix) })
	})
}

// issueToken is the token service, as Docker's token specification describes it.
func (d *destination) issueToken(w http.ResponseWriter, r *http.Request) {
	if name, password, _ := r.BasicAuth(); name != user || password != userPassword {
		w.WriteHeader(http.StatusUnauthorized)
		return
	}

	access := []any{}
	for _, scope := range r.URL.Query()["scope"] {
		parts := strings.Split(scope, ":")
		if len(parts) != 3 || !strings.HasPrefix(parts[1], "acme/") {
			continue
		}

		isForbidden := func(action string) bool { return action != "pull" && action != "push" }
		actions := slices.DeleteFunc(strings.Split(parts[2], ","), isForbidden)
		access = append(access, map[string]any{"type": parts[0], "name": parts[1], "actions": actions})
	}

	// A key ID wouldn't do, because Distribution 3.1 computes a wrong thumbprint for one in 128 keys.
	header := map[string]any{"x5c": []string{base64.StdEncoding.EncodeToString(d.ca.Raw)}}

	signed := oidc.Sign(d.t, jose.ES256, d.ca.Key, header, map[string]any{
		"iss": tokenIssuer, "aud": tokenIssuer, "sub": user, "exp": time.Now().Add(time.Minute).Unix(), "access": access,
	})
	_ = json.NewEncoder(w).Encode(map[string]any{"token": signed, "expires_in": 60})
}

func (d *destination) writePasswordHash() string {
	hash, err := bcrypt.GenerateFromPassword([]byte(userPassword), bcrypt.MinCost)
	must(d.t, err)
	return d.write("htpasswd", user+":"+string(hash)+"\n")
}

func (d *destination) startWithPassword() {
	d.startDistribution(fmt.Sprintf("htpasswd: {realm: test, path: %q}", d.writePasswordHash()))
}

func (d *destination) startWithTokens() {
	d.startDistribution(fmt.Sprintf("token: {realm: %q, service: %s, issuer: %[2]s, rootcertbundle: %q}",
		d.url+"/tokens", tokenIssuer, filepath.Join(d.dir, "ca.pem")))
}

func (d *destination) startDistribution(auth string) {
	const format = `{version: 0.1, http: {addr: %q, secret: test}, auth: {%s},
		log: {level: error, accesslog: {disabled: true}},
		storage: {cache: {blobdescriptor: inmemory}, filesystem: {rootdirectory: %q}}}`

	d.run("registry", "serve", d.write("config", fmt.Sprintf(format, d.address, auth, filepath.Join(d.dir, "data"))))
}

func (d *destination) startZot() {
	const format = `{"storage": {"rootDirectory": %q}, "log": {"level": "error"},
		"http": {"address": %q, "port": %q, "auth": {"htpasswd": {"path": %q}}}}`

	host, port, _ := net.SplitHostPort(d.address)
	config := fmt.Sprintf(format, filepath.Join(d.dir, "data"), host, port, d.writePasswordHash())
	d.run(os.Getenv("ZOT"), "serve", d.write("config.json", config))
}

// run starts the registry's program, and sets start and kill.
func (d *destination) run(name string, args ...string) {
	var running *program

	d.kill = func() { running.kill() }
	d.start = func() {
		running = startProgram(d.t, []string{"OTEL_TRACES_EXPORTER=none"}, name, args...)

		wait.Until(d.t, patience, name+" listens", func() error {
			conn, err := net.Dial("tcp", d.address)
			if err != nil {
				return fmt.Errorf("%w\n%s", err, running.output())
			}
			return conn.Close()
		})
	}
	d.start()
}

func (d *destination) startPier() {
	host := process.Host{Listen: d.address, ClusterListen: ports.Address(d.t)}
	host.Args = []string{"--trusted-proxies=127.0.0.1/32"}
	node := process.StartForTest(d.t, process.Config{Binary: pier, Nodes: 1, Hosts: []process.Host{host}}).Nodes[0]

	addAdministrator(d.t, node)
	d.password = addRobot(d.t, node, user, "push:acme/**")

	d.kill = func() { must(d.t, node.Kill()) }
	d.start = func() {
		must(d.t, node.Start())
		must(d.t, node.WaitReady(d.t.Context()))
	}
}

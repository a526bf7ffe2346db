//go:build e2e

package docker

import (
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"pier/test/kit/apitest"
)

// publicRoutes may answer a stranger.
var publicRoutes = []string{
	// The probes.
	"GET /healthz", "HEAD /healthz", "GET /readyz", "HEAD /readyz",
	// The logins.
	"GET /token", "POST /token", "GET /-/login", "POST /-/login", "POST /-/logout",
	"GET /-/login/provider", "GET /-/login/callback", "GET /api/v1/login", "POST /api/v1/logout",
	// The Connect page and the CA, with the style sheet and the choice of a language, which the login page needs too.
	"GET /-/connect", "GET /-/connect/ca.pem", "GET /api/v1/ca", "GET /-/assets/", "POST /-/preferences",
}

// Each way of installing Pier refuses other machines: when it is new, with a user, and after it has lost its data. Each
// node runs in a container, so the test's requests come from another network namespace.
func TestEveryInstallationRefusesStrangers(t *testing.T) {
	routes := apitest.WithPages(t, 1, nil).Nodes[0].API.Routes()
	for _, route := range publicRoutes {
		if !slices.Contains(routes, route) {
			t.Errorf("%s is listed as public, but no router has it", route)
		}
	}

	blank := blankImage(t)
	for name, install := range installations() {
		t.Run(name, func(t *testing.T) {
			s := newSite(t, blank)
			install(s)

			s.start()
			s.wantClosed("when it is new", routes)

			s.addUser()
			s.wantClosed("with a user", routes)

			s.loseData()
			s.start()
			s.wantClosed("after the loss of its data", routes)
		})
	}
}

// The demo lets everyone push, so only this machine may reach it.
func TestComposeDemoPublishesOnlyOnLoopback(t *testing.T) {
	for name, service := range composeServices(t, "docker-compose.yml") {
		if slices.Contains(nodes(), name) && len(service.Ports) == 0 {
			t.Errorf("the service %s publishes no port, want one", name)
		}

		for _, port := range service.Ports {
			if !strings.HasPrefix(fmt.Sprint(port), "127.0.0.1:") {
				t.Errorf("the service %s publishes %v, want only ports of 127.0.0.1", name, port)
			}
		}
	}
}

// wantClosed asks each node for each route.
func (s *site) wantClosed(when string, routes []string) {
	s.t.Helper()

	transport := &http.Transport{TLSClientConfig: &tls.Config{InsecureSkipVerify: true}}
	defer transport.CloseIdleConnections()

	for _, n := range s.nodes {
		base := s.scheme + "://" + n.address + ":5000"

		if s.isUnreachable {
			_, _, err := ask(transport, base, "GET /healthz")
			if !errors.Is(err, syscall.ECONNREFUSED) && !errors.Is(err, syscall.EHOSTUNREACH) {
				s.t.Errorf("%s, the error of a request to %s = %v, want a failed connection", when, n.name, err)
			}
			continue
		}

		for _, route := range routes {
			if slices.Contains(publicRoutes, route) {
				continue
			}

			status, body, err := ask(transport, base, route)
			if !slices.Contains([]int{401, 403, 426}, status) {
				s.t.Errorf("%s, %s of %s = %d %.150q, %v, want a refusal", when, route, n.name, status, body, err)
			}
		}
	}
}

// placeholder matches the variable parts of a route.
var placeholder = regexp.MustCompile(`\{[a-z.]+\}|\*`)

// ask sends a request without credentials for a route, and returns the response's status and body.
func ask(transport http.RoundTripper, base, route string) (int, string, error) {
	method, path, _ := strings.Cut(route, " ")
	path = placeholder.ReplaceAllString(strings.TrimSuffix(path, "{$}"), "app")

	// Some forms check their fields before they know which permission to ask for.
	var form string
	if method == http.MethodPost && strings.HasPrefix(path, "/-/") {
		path += "?repository=app"
		form = "repository=app&digest=sha256:" + strings.Repeat("0", 64)
	}

	r, err := http.NewRequest(method, base+path, strings.NewReader(form))
	if err != nil {
		return 0, "", err
	}
	r.Header.Set("Content-Type", "application/x-www-form-urlencoded")

	resp, err := (&http.Client{Transport: transport, Timeout: time.Minute}).Do(r)
	if err != nil {
		return 0, "", err
	}
	defer func() { _ = resp.Body.Close() }()

	body, err := io.ReadAll(resp.Body)
	return resp.StatusCode, string(body), err
}

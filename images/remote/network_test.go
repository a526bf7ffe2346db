package remote

import (
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"strings"
	"sync/atomic"
	"testing"

	"pier/internal/egress"
)

// The dialer must refuse a host name that resolves to an internal address. It checks every connection, because a public
// name's address can change at any time.
func TestDialerRefusesNamesOfInternalAddresses(t *testing.T) {
	var requests atomic.Int64
	server := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { requests.Add(1) }))
	defer server.Close()
	for network, want := range map[egress.Network]int64{egress.Public: 0, egress.Private: 0, egress.Loopback: 1} {
		url := strings.Replace(server.URL, "127.0.0.1", "localhost", 1)
		c := New(Config{URL: url, Network: network, Timeout: LongTimeout}, &Health{})
		err := c.ping(t.Context())
		c.CloseIdleConnections()
		if got := requests.Swap(0); got != want || (want == 0 && !strings.Contains(Describe(err), "internal address")) {
			t.Errorf("network %d: the server got %d requests (error %v), want %d, or an internal address error for 0",
				network, got, err, want)
		}
	}
}

// The client must use the proxy that the environment names. The test runs the client in a child process, because Go
// reads the proxy variables only once.
func TestClientUsesTheProxyFromTheEnvironment(t *testing.T) {
	if os.Getenv("PIER_TEST_PROXY") != "" {
		_, url := ParseName(DockerHub)
		_ = New(Config{URL: url, Timeout: LongTimeout}, &Health{}).ping(t.Context()) // The proxy refuses the request.
		return
	}
	var asked atomic.Value
	proxy := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		asked.Store(r.Method + " " + r.Host)
		w.WriteHeader(http.StatusForbidden)
	}))
	defer proxy.Close()
	cmd := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^TestClientUsesTheProxyFromTheEnvironment$")
	cmd.Env = []string{"PIER_TEST_PROXY=1", "HTTPS_PROXY=" + proxy.URL}
	if out, err := cmd.CombinedOutput(); err != nil || asked.Load() != "CONNECT registry-1.docker.io:443" {
		t.Errorf("the proxy got the request %v, want a CONNECT to Docker Hub (child process: %v)\n%s", asked.Load(), err, out)
	}
}

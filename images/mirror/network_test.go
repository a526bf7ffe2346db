package mirror

import (
	"net/http"
	"net/http/httptest"
	"net/netip"
	"os"
	"os/exec"
	"strings"
	"sync/atomic"
	"testing"
)

func TestNetworkOf(t *testing.T) {
	for want, addrs := range map[Network]string{
		Public:   "8.8.8.8 2001:4860:4860::8888 64:ff9b::808:808",
		Private:  "10.0.0.1 172.16.0.1 192.168.1.1 100.64.0.1 fc00::1 ::ffff:10.0.0.1 64:ff9b::a00:1",
		Loopback: "127.0.0.1 127.1.2.3 ::1 ::ffff:127.0.0.1",
		Metadata: "169.254.169.254 fe80::1%eth0 fd00:ec2::254 100.100.100.200 0.0.0.0 :: 64:ff9b::a9fe:a9fe",
	} {
		for addr := range strings.FieldsSeq(addrs) {
			if got := networkOf(netip.MustParseAddr(addr)); got != want {
				t.Errorf("%s is in network %d, want %d", addr, got, want)
			}
		}
	}
}

// A public name can lead to an inside address at any time, so the check is on each real connection.
func TestDialerRefusesInsideNames(t *testing.T) {
	var requests atomic.Int64
	server := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { requests.Add(1) }))
	defer server.Close()
	for network, want := range map[Network]int64{Public: 0, Private: 0, Loopback: 1} {
		u := NewUpstream(strings.Replace(server.URL, "127.0.0.1", "localhost", 1))
		u.Network = network
		c := newClient(u, &health{}, Config{})
		err := c.ping(t.Context())
		c.transport.CloseIdleConnections()
		if got := requests.Swap(0); got != want || want == 0 && !strings.Contains(reasonOf(err), "inside address") {
			t.Errorf("network %d: %d requests, %v", network, got, err)
		}
	}
}

// Go reads the proxy from the environment only once, so the client runs in a process of its own.
func TestProxyApplies(t *testing.T) {
	if os.Getenv("PIER_TEST_PROXY") != "" {
		_ = newClient(NewUpstream(DockerHub), &health{}, Config{}).ping(t.Context()) // the proxy refuses
		return
	}
	var asked atomic.Value
	proxy := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		asked.Store(r.Method + " " + r.Host)
		w.WriteHeader(http.StatusForbidden)
	}))
	defer proxy.Close()
	cmd := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^TestProxyApplies$")
	cmd.Env = []string{"PIER_TEST_PROXY=1", "HTTPS_PROXY=" + proxy.URL}
	if out, err := cmd.CombinedOutput(); err != nil || asked.Load() != "CONNECT registry-1.docker.io:443" {
		t.Errorf("the proxy was asked %v: %v\n%s", asked.Load(), err, out)
	}
}

package client

import (
	"cmp"
	"context"
	"net"
	"net/http"
	"time"
)

// probeTimeout is how long a node may take to say whether it is ready.
const probeTimeout = 4 * time.Second

// nodeDialer connects to a working node if the server's name has several addresses. A net.Dialer would use the first
// address that accepts the connection, but a node also does that if it hangs or is cut off from its cluster.
type nodeDialer struct {
	baseURL string
	login   Login
	lookup  func(ctx context.Context, host string) ([]string, error)
	dial    func(ctx context.Context, network, address string) (net.Conn, error)
}

// dialContext connects to the best address of a host. If there is nothing to choose, it dials the host by its name,
// which also produces the error for a host that can't be resolved or reached.
func (d nodeDialer) dialContext(ctx context.Context, network, address string) (net.Conn, error) {
	host, port, _ := net.SplitHostPort(address)
	if ips, _ := d.lookup(ctx, host); len(ips) > 1 {
		address = cmp.Or(d.choose(ctx, ips, port), address)
	}

	return d.dial(ctx, network, address)
}

// choose probes all addresses at once, and returns the first one whose node is ready for pushes. If no node is ready,
// it returns one that has responded, or else "".
func (d nodeDialer) choose(ctx context.Context, ips []string, port string) string {
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()

	type result struct {
		address string
		status  int
	}

	results := make(chan result, len(ips))
	for _, ip := range ips {
		address := net.JoinHostPort(ip, port)
		go func() { results <- result{address, d.probe(ctx, address)} }()
	}

	var responding string
	for range ips {
		probed := <-results
		if probed.status == http.StatusOK {
			return probed.address
		}
		if probed.status != 0 {
			responding = cmp.Or(responding, probed.address)
		}
	}

	return responding
}

// probe returns the status with which the node at an address answers the readiness probe, or 0 if it doesn't.
func (d nodeDialer) probe(ctx context.Context, address string) int {
	transport := d.login.Transport()
	transport.DisableKeepAlives = true
	transport.TLSHandshakeTimeout = probeTimeout
	transport.DialContext = func(_ context.Context, network, _ string) (net.Conn, error) {
		return d.dial(ctx, network, address)
	}

	req, err := http.NewRequestWithContext(ctx, http.MethodGet, d.baseURL+"/readyz?for=push", nil)
	if err != nil {
		return 0
	}

	resp, err := transport.RoundTrip(req)
	if err != nil {
		return 0
	}

	_ = resp.Body.Close()
	return resp.StatusCode
}

package api_test

import (
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"
	"time"

	"pier/api"
	"pier/test/kit/apitest"
	"pier/test/kit/bubble"
	"pier/test/kit/faultnet"
)

// hog describes a client that ties up a connection. It sends the text in first once and the text in again twice a
// second, and never reads.
type hog struct{ name, first, again string }

func TestHealthProbesSucceedWhileClientsHogConnections(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.New(t, 1, lowerFileLimit)
		node := f.Nodes[0]
		blob := f.PushBlob(node, "a", apitest.RandomBytes(256<<10))

		const probe = "GET /healthz HTTP/1.1\r\nHost: x\r\n"
		hogs := []hog{
			{name: "silent"},
			{name: "idle", first: probe + "\r\n"},
			{name: "busy", first: probe + "\r\n", again: probe + "\r\n"},
			{name: "slow header", first: probe, again: "A: b\r\n"},
			{name: "slow body", first: probe + "Content-Length: 999\r\n\r\n", again: "x"},
			{name: "download", first: "GET /v2/a/blobs/" + blob.String() + " HTTP/1.1\r\nHost: x\r\n\r\n"},
		}
		ports := map[string]func(*api.API, net.Listener) (*http.Server, net.Listener){
			"metrics": (*api.API).MonitorServer,
			"API":     func(a *api.API, l net.Listener) (*http.Server, net.Listener) { return a.Server(l, nil) },
			"mirror":  func(a *api.API, l net.Listener) (*http.Server, net.Listener) { return a.HubMirrorServer(l, nil) },
		}

		for port, open := range ports {
			for _, h := range hogs {
				for _, addresses := range []int{1, 100} {
					if addresses > 1 && port != "metrics" {
						// Skip this case: on the ports that serve pulls, clients from many addresses are legitimate and stay queued.
						continue
					}

					server, listener := open(node.API, f.Listen())
					if got := h.probeDuring(f, f.Serve(server, listener), addresses); !strings.HasPrefix(got, "HTTP/1.1 200 ") {
						t.Errorf("health probe on the %s port during the attack %q from %d addresses = %q, want 200",
							port, h.name, addresses, got)
					}
					f.Must(nil, server.Close())
				}
			}
		}
	})
}

// probeDuring opens about twice as many hogging connections as the server allows, and sends a health probe while they
// are queued. It returns the probe's response, which is empty after a timeout.
func (h hog) probeDuring(f *apitest.Fixture, server *apitest.Node, addresses int) string {
	var conns []net.Conn
	flood := func(count int) {
		for i := range count {
			conn := dialFrom(f, server, i%addresses, "")
			f.Must(nil, conn.(*faultnet.Conn).SetReadBuffer(16<<10))
			f.Must(io.WriteString(conn, h.first))
			conns = append(conns, conn)
		}
	}

	flood(60)
	probe := f.Dial(server, "GET /readyz HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n")
	flood(10)

	for range 4 {
		time.Sleep(500 * time.Millisecond)
		for _, conn := range conns {
			_, _ = io.WriteString(conn, h.again) // The server may have closed the connection.
		}
	}

	f.Must(nil, probe.SetReadDeadline(time.Now().Add(time.Millisecond)))
	response, _ := io.ReadAll(probe) // A timeout leaves the response empty.
	return string(response)
}

// dialFrom connects from the address of the numbered machine, and sends a text. Machine 0 is the fixture's own client.
func dialFrom(f *apitest.Fixture, server *apitest.Node, machine int, text string) net.Conn {
	conn, err := f.Net.From(fmt.Sprint("127.0.0.", 1+machine)).Dial(f.Context(), server.Address())
	f.Must(conn, err)
	f.Cleanup(func() { _ = conn.Close() })

	f.Must(io.WriteString(conn, text))
	return conn
}

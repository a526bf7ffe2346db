package apitest

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"sync"
	"testing"
	"time"

	"pier/api"
	"pier/fsm"
	"pier/internal/model"
	"pier/test/kit/faultnet"
	"pier/test/kit/wait"
)

// Fixture is a cluster of nodes for one test.
type Fixture struct {
	testing.TB
	Nodes []*Node
	// Net is the network as clients and nodes see it.
	Net *faultnet.View
	// Client follows no redirects, and doesn't ask for compression.
	Client *http.Client

	entries   entries
	validator validator
	mu        sync.Mutex
	peers     map[string]string // node ID to address
}

// New starts n nodes of an open registry. If change isn't nil, it edits the configuration of each node. The test fails
// if it leaves files of a node open, or if an answer of the admin API doesn't match the OpenAPI document.
func New(t testing.TB, n int, change func(*api.Config)) *Fixture {
	t.Helper()
	f := &Fixture{TB: t, Net: faultnet.New().Of("test"), peers: make(map[string]string)}
	transport := &http.Transport{DialContext: f.Net.DialContext, DisableCompression: true}
	f.Client = &http.Client{Transport: transport, CheckRedirect: func(*http.Request, []*http.Request) error {
		return http.ErrUseLastResponse
	}}
	for i := range n {
		f.Nodes = append(f.Nodes, f.start(model.NodeID(fmt.Sprintf("node-%d", i)), change))
	}
	for _, node := range f.Nodes {
		f.Must(node.Log.Propose(t.Context(), fsm.BootNode{ID: node.ID, Name: string(node.ID), Epoch: 1, Nonce: "n"}))
	}
	if n > 0 {
		f.Propose(fsm.SetSetting{Key: fsm.SettingClusterID, Value: "fixture"})
	}
	t.Cleanup(func() {
		transport.CloseIdleConnections()
		if err := f.validator.err(); err != nil {
			t.Error(err)
		}
		defer func() {
			for _, node := range f.Nodes {
				node.stop()
			}
			for _, node := range f.Nodes {
				f.Must(nil, node.State.Close())
			}
		}()
		for _, node := range f.Nodes {
			node.AwaitClosedFiles()
		}
	})
	return f
}

// Must ends the test after an error. It takes the two results of a call.
func (f *Fixture) Must(_ any, err error) {
	f.Helper()
	if err != nil {
		f.Fatal(err)
	}
}

// Eventually waits until check returns nil.
func Eventually(t testing.TB, check func() error) {
	t.Helper()
	wait.Until(t, time.Minute, t.Name(), check)
}

// Propose applies a command through the first node.
func (f *Fixture) Propose(cmd fsm.Command) {
	f.Helper()
	f.Must(f.Nodes[0].Log.Propose(f.Context(), cmd))
}

// Listen listens at a new address until the test ends.
func (f *Fixture) Listen() net.Listener {
	f.Helper()
	lis, err := f.Net.Listen("127.0.0.1:0")
	f.Must(lis, err)
	f.Cleanup(func() { _ = lis.Close() })
	return lis
}

// Serve runs a server until the test ends. The result has only a URL, so it is good only for requests.
func (f *Fixture) Serve(server *http.Server, lis net.Listener) *Node {
	handler := server.Handler
	server.Handler = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		handler.ServeHTTP(f.validator.watch(w, r), r)
	})
	var work sync.WaitGroup
	work.Go(func() { _ = server.Serve(lis) })
	f.Cleanup(func() {
		_ = server.Close()
		work.Wait()
	})
	return &Node{URL: "http://" + lis.Addr().String()}
}

// SetPeer changes the address at which other nodes reach a node.
func (f *Fixture) SetPeer(id model.NodeID, address string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.peers[string(id)] = address
}

// PeerProtocols are the protocols between nodes: HTTP/2 without TLS.
func PeerProtocols() *http.Protocols {
	protocols := new(http.Protocols)
	protocols.SetUnencryptedHTTP2(true)
	return protocols
}

// peerTransport returns a transport to other nodes. The host of a URL is a node ID, as on the cluster port.
func (f *Fixture) peerTransport() http.RoundTripper {
	dial := func(ctx context.Context, _, address string) (net.Conn, error) {
		host, _, err := net.SplitHostPort(address)
		if err != nil {
			return nil, err
		}
		f.mu.Lock()
		to, ok := f.peers[host]
		f.mu.Unlock()
		if !ok {
			return nil, fmt.Errorf("there is no node %s", host)
		}
		return f.Net.Dial(ctx, to)
	}
	t := &http.Transport{Protocols: PeerProtocols(), DialContext: dial}
	f.Cleanup(t.CloseIdleConnections)
	return t
}

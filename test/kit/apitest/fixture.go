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
	// LogEpoch is the time of log entry 0, in Unix milliseconds. Each further entry is one millisecond later.
	LogEpoch int64

	testing.TB

	Nodes []*Node
	// Net is the in-memory network that connects the test and the nodes.
	Net *faultnet.View
	// Client sends the fixture's requests. It doesn't follow redirects or ask for compression.
	Client *http.Client

	entries   entries
	validator validator

	mu sync.Mutex
	// peers maps each node's ID to the address at which other nodes reach it.
	peers map[string]string
}

// New starts n nodes of a registry that requires no authentication. If change isn't nil, it can edit the configuration
// of each node. A final check fails the test if a node has left files open, or if a response of the admin API didn't
// match the OpenAPI document.
func New(t testing.TB, n int, change func(*api.Config)) *Fixture {
	t.Helper()

	f := &Fixture{TB: t, Net: faultnet.New().Of("test"), peers: make(map[string]string)}
	transport := &http.Transport{DialContext: f.Net.DialContext, DisableCompression: true}
	f.Client = &http.Client{
		Transport:     transport,
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}

	for i := range n {
		id := model.NodeID(fmt.Sprintf("node-%d", i))
		f.Nodes = append(f.Nodes, f.start(id, change))
	}

	for _, node := range f.Nodes {
		f.Must(node.Log.Propose(t.Context(), fsm.BootNode{ID: node.ID, Name: string(node.ID), Epoch: 1, Nonce: "n"}))
	}
	if n > 0 {
		f.Propose(fsm.SetSetting{Key: fsm.SettingClusterID, Value: "fixture"})
		f.Propose(fsm.Finalize{To: fsm.Level})
		f.Propose(fsm.SeparateMirrorQuotas{})
	}

	t.Cleanup(func() {
		defer f.stopNodes()
		transport.CloseIdleConnections()

		if err := f.validator.err(); err != nil {
			t.Error(err)
		}
		for _, node := range f.Nodes {
			node.AwaitClosedFiles()
		}
	})
	return f
}

// stopNodes stops all nodes before it closes any state, because a running node applies commands to every state.
func (f *Fixture) stopNodes() {
	for _, node := range f.Nodes {
		node.stop()
	}

	for _, node := range f.Nodes {
		f.Must(nil, node.State.Close())
	}
}

// Must fails the test immediately if err isn't nil. It ignores its first argument, so that it can wrap a call with two
// results, as in f.Must(file.Write(data)).
func (f *Fixture) Must(_ any, err error) {
	f.Helper()
	if err != nil {
		f.Fatal(err)
	}
}

// Eventually polls check until it returns nil, and fails the test if that takes more than a minute.
func Eventually(t testing.TB, check func() error) {
	t.Helper()
	wait.Until(t, time.Minute, t.Name(), check)
}

// Propose applies a command through the first node.
func (f *Fixture) Propose(cmd fsm.Command) {
	f.Helper()
	f.Must(f.Nodes[0].Log.Propose(f.Context(), cmd))
}

// Listen opens a listener on a free port of the in-memory network, and closes it when the test ends.
func (f *Fixture) Listen() net.Listener {
	f.Helper()
	lis, err := f.Net.Listen("127.0.0.1:0")
	f.Must(lis, err)
	f.Cleanup(func() { _ = lis.Close() })
	return lis
}

// Serve runs an HTTP server until the test ends. The returned Node has only its URL set, which is enough for sending
// requests to the server with DoOn.
func (f *Fixture) Serve(server *http.Server, lis net.Listener) *Node {
	handler := server.Handler
	server.Handler = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		handler.ServeHTTP(f.validator.watch(w, r), r)
	})

	var serving sync.WaitGroup
	serving.Go(func() { _ = server.Serve(lis) })
	f.Cleanup(func() {
		_ = server.Close()
		serving.Wait()
	})

	return &Node{URL: "http://" + lis.Addr().String()}
}

// SetPeer changes the address at which other nodes reach a node.
func (f *Fixture) SetPeer(id model.NodeID, address string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.peers[string(id)] = address
}

// PeerProtocols returns the protocol that the fixture's nodes use with each other, which is HTTP/2 without TLS.
func PeerProtocols() *http.Protocols {
	protocols := new(http.Protocols)
	protocols.SetUnencryptedHTTP2(true)
	return protocols
}

// peerTransport returns a transport for requests between nodes. As in a real cluster, the host of each URL is a node
// ID.
func (f *Fixture) peerTransport() http.RoundTripper {
	transport := &http.Transport{Protocols: PeerProtocols(), DialContext: f.dialPeer}
	f.Cleanup(transport.CloseIdleConnections)
	return transport
}

func (f *Fixture) dialPeer(ctx context.Context, _, hostPort string) (net.Conn, error) {
	id, _, err := net.SplitHostPort(hostPort)
	if err != nil {
		return nil, err
	}

	f.mu.Lock()
	address, ok := f.peers[id]
	f.mu.Unlock()
	if !ok {
		return nil, fmt.Errorf("there is no node %s", id)
	}

	return f.Net.Dial(ctx, address)
}

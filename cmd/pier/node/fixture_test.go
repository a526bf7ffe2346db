package node

import (
	"context"
	"crypto/tls"
	"net/http"
	"path/filepath"
	"testing"

	"pier/api/client"
	"pier/cluster/transport"
	"pier/cmd/pier/config"
	"pier/cmd/pier/datadir"
	"pier/test/kit/faultnet"
)

// startNode starts a node on a new in-memory network, and waits until it accepts pushes. edit adjusts the default
// settings. The node is stopped when the test ends.
func startNode(t *testing.T, edit func(*config.Config)) *Node {
	t.Helper()
	return startNodeOn(t, faultnet.New().Of("node"), edit)
}

// startNodeOn is like startNode, but uses the given network. If network is nil, the node uses real sockets.
func startNodeOn(t *testing.T, network transport.Network, edit func(*config.Config)) *Node {
	t.Helper()

	n := newNodeOn(t, network, edit)
	runUntilReady(t, n)
	return n
}

// newNodeOn is like startNodeOn, but doesn't run the node, so that a test can still change it.
func newNodeOn(t *testing.T, network transport.Network, edit func(*config.Config)) *Node {
	t.Helper()

	cfg := config.Default()
	cfg.DataDir = filepath.Join(t.TempDir(), "data")
	cfg.Listen = "127.0.0.1:0"
	cfg.ClusterListen = "127.0.0.1:0"
	edit(&cfg)

	n, err := New(t.Context(), cfg, Options{Network: network, RuntimeDir: t.TempDir()})
	if err != nil {
		t.Fatal(err)
	}
	return n
}

// runUntilReady runs a node until the test ends, and returns when the node is ready.
func runUntilReady(t *testing.T, n *Node) {
	t.Helper()

	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan error, 1)
	go func() { done <- n.Run(ctx) }()
	t.Cleanup(func() {
		cancel()
		if err := <-done; err != nil {
			t.Error(err)
		}
	})

	select {
	case <-n.Ready():
	case err := <-done:
		done <- nil // The cleanup function still waits for a result.
		t.Fatalf("the node stopped before it was ready: %v", err)
	}
}

// controlOf returns an admin API client that connects to the node's control socket.
func controlOf(n *Node) *client.Client {
	return client.New(client.Options{Socket: filepath.Join(n.cfg.DataDir, datadir.SocketFile), Dial: n.opts.dialer()})
}

// clientOf returns an HTTP client on a node's network. cfg may be nil.
func clientOf(t *testing.T, n *Node, cfg *tls.Config) *http.Client {
	transport := &http.Transport{DialContext: n.opts.dialer(), TLSClientConfig: cfg, ForceAttemptHTTP2: true}
	t.Cleanup(transport.CloseIdleConnections)
	return &http.Client{Transport: transport}
}

package main

import (
	"context"
	"io"
	"log/slog"
	"net"
	"os"
	"sync"
	"time"

	"pier/cmd/pier/node"
)

// startTimeout is how long `systemctl start` waits for a majority. The first node of a cluster has none.
const startTimeout = 5 * time.Second

// runAsService runs a node, and tells systemd when the node is ready.
func runAsService(ctx context.Context, n *node.Node, logger *slog.Logger) error {
	var notifying sync.WaitGroup
	defer notifying.Wait()
	ended := make(chan struct{})
	defer close(ended)
	notifying.Go(func() {
		select {
		case <-ended:
			return
		case <-n.Ready():
		case <-time.After(startTimeout):
		}
		notifySystemd(logger)
	})
	return n.Run(ctx)
}

// notifySystemd ends a waiting `systemctl start`, as sd_notify(3) describes. Without systemd it does nothing.
func notifySystemd(logger *slog.Logger) {
	socket := os.Getenv("NOTIFY_SOCKET")
	if socket == "" {
		return
	}
	conn, err := net.Dial("unixgram", socket)
	if err == nil {
		defer conn.Close()
		_, err = io.WriteString(conn, "READY=1")
	}
	if err != nil {
		logger.Warn("can't tell systemd that the node has started", "err", err)
	}
}

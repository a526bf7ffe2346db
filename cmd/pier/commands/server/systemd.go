package server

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

// startTimeout is how long `systemctl start` waits for the node to become ready. The wait must be limited, because the
// first node of a cluster has no quorum until the others are started.
const startTimeout = 5 * time.Second

// runAsService runs a node, and notifies systemd as soon as the node is ready or startTimeout has passed.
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

// notifySystemd tells systemd that the service has started, as described in sd_notify(3), which lets `systemctl start`
// return. It does nothing if the process doesn't run under systemd.
func notifySystemd(logger *slog.Logger) {
	socket := os.Getenv("NOTIFY_SOCKET")
	if socket == "" {
		return
	}

	if err := sendReady(socket); err != nil {
		logger.Warn("can't tell systemd that the node has started", "err", err)
	}
}

func sendReady(socket string) error {
	conn, err := net.Dial("unixgram", socket)
	if err != nil {
		return err
	}
	defer func() { _ = conn.Close() }()

	_, err = io.WriteString(conn, "READY=1")
	return err
}

package serve

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"net"
	"os"
	"time"

	"pier/api/client"
	"pier/cmd/pier/datadir"
	"pier/cmd/pier/node"
	"pier/internal/wait"
)

// startTimeout is how long `systemctl start` waits for the node to become ready. The wait must be limited, because the
// first node of a cluster has no quorum until the others are started.
const startTimeout = 5 * time.Second

// watchdogChecks is how many times the node is checked within the watchdog's timeout.
const watchdogChecks = 6

// These are messages to systemd, as described in sd_notify(3).
const (
	started = "READY=1" // lets `systemctl start` return
	alive   = "WATCHDOG=1"
)

// runAsService runs a node, and notifies systemd as soon as the node is ready or startTimeout has passed.
func runAsService(ctx context.Context, n *node.Node, logger *slog.Logger) error {
	stopNotifying := wait.InBackground(context.WithoutCancel(ctx), func(ctx context.Context) {
		select {
		case <-ctx.Done():
			return
		case <-n.Ready():
		case <-time.After(startTimeout):
		}
		notifySystemd(logger, started)
	})
	defer stopNotifying()

	return n.Run(ctx)
}

// feedWatchdog keeps telling systemd's watchdog that the process is alive, until ctx is canceled or the node in dataDir
// hangs. It returns at once if the service has no watchdog.
//
// A node hangs if it accepts a request on its control socket, but doesn't respond. Any response will do, because a
// restart wouldn't help a node that lacks a quorum or is checking its state. A node that is starting or stopping has no
// socket, and counts as alive. Unlike the client port, the socket can't be flooded from the network.
func feedWatchdog(ctx context.Context, dataDir string, logger *slog.Logger) {
	timeout, _ := time.ParseDuration(os.Getenv("WATCHDOG_USEC") + "us")
	if timeout <= 0 {
		return
	}
	interval := timeout / watchdogChecks

	control := client.New(client.Options{Dial: func(ctx context.Context, network, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, network, datadir.Socket(dataDir)) // The node may move its socket.
	}})

	wait.Every(ctx, interval, func() {
		check, cancel := context.WithTimeout(ctx, interval)
		defer cancel()

		if err := control.Health(check, false); errors.Is(err, context.DeadlineExceeded) {
			logger.Warn("the node doesn't respond; if that lasts, systemd restarts it", "timeout", timeout)
			return
		}

		notifySystemd(logger, alive)
	})
}

// notifySystemd sends a message to systemd. It does nothing if the process doesn't run under systemd.
func notifySystemd(logger *slog.Logger, message string) {
	socket := os.Getenv("NOTIFY_SOCKET")
	if socket == "" {
		return
	}

	if err := sendDatagram(socket, message); err != nil {
		logger.Warn("can't notify systemd", "message", message, "err", err)
	}
}

func sendDatagram(socket, message string) error {
	conn, err := net.Dial("unixgram", socket)
	if err != nil {
		return err
	}
	defer func() { _ = conn.Close() }()

	_, err = io.WriteString(conn, message)
	return err
}

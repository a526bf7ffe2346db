package serve

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"os"
	"sync"
	"testing"
	"time"

	"pier/cmd/pier/datadir"
)

// listenAsSystemd returns the socket on which the watchdog's messages arrive.
func listenAsSystemd(t *testing.T) net.PacketConn {
	// Change the directory so that sockets can have relative paths. The length of a Unix socket's path is limited.
	t.Chdir(t.TempDir())
	t.Setenv("NOTIFY_SOCKET", "notify")
	t.Setenv("WATCHDOG_USEC", "600000")

	systemd, err := net.ListenPacket("unixgram", "notify")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = systemd.Close() })

	return systemd
}

// startFeeding runs feedWatchdog in the background until stop is called.
func startFeeding(t *testing.T) (stop func()) {
	ctx, cancel := context.WithCancel(t.Context())
	var feeder sync.WaitGroup
	feeder.Go(func() { feedWatchdog(ctx, ".", slog.New(slog.DiscardHandler)) })

	return func() {
		cancel()
		feeder.Wait()
	}
}

// systemd's watchdog must be notified while the control socket doesn't exist yet, as when a starting node is still
// opening a large state file.
func TestWatchdogIsFedDuringAStart(t *testing.T) {
	systemd := listenAsSystemd(t)
	defer startFeeding(t)()

	_ = systemd.SetReadDeadline(time.Now().Add(time.Minute))
	message := make([]byte, 100)
	if n, _, err := systemd.ReadFrom(message); err != nil || string(message[:n]) != alive {
		t.Errorf("systemd received %q, %v, want %q", message[:n], err, alive)
	}
}

func TestWatchdogIsNotFedWhileTheNodeHangs(t *testing.T) {
	systemd := listenAsSystemd(t)
	hung, err := net.Listen("unix", datadir.Socket("."))
	if err != nil {
		t.Fatal(err)
	}
	defer hung.Close()
	defer startFeeding(t)()

	// Accept three health checks without responding. When the third one connects, the first two have timed out.
	for range 3 {
		conn, err := hung.Accept()
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
	}

	_ = systemd.SetReadDeadline(time.Now().Add(100 * time.Millisecond))
	if _, _, err := systemd.ReadFrom(make([]byte, 100)); !errors.Is(err, os.ErrDeadlineExceeded) {
		t.Errorf("waiting for a watchdog message from a hung node = %v, want a timeout", err)
	}
}

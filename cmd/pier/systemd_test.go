package main

import (
	"context"
	"io"
	"net"
	"os"
	"strings"
	"testing"
	"time"
)

// `systemctl start pier` must return even without a quorum, and the next command must be able to reach the node. The
// node must also notify systemd's watchdog, with or without a quorum.
func TestSystemdIsNotifiedOfTheStart(t *testing.T) {
	inOwnProcess(t, testSystemdIsNotifiedOfTheStart)
}

func testSystemdIsNotifiedOfTheStart(t *testing.T) {
	for name, flags := range map[string]string{
		"alone":          "",
		"first of three": "--join 127.0.0.1:1 --bootstrap-expect 3 --cluster-secret-file secret",
	} {
		t.Run(name, func(t *testing.T) {
			// Change the directory so that sockets can have relative paths. The length of a Unix socket's path is limited.
			t.Chdir(t.TempDir())
			if err := os.WriteFile("secret", []byte("q83vASNFZ4mrze8BI0VniavN7wEjRWeJq83vASNFZ4k="), 0o600); err != nil {
				t.Fatal(err)
			}
			systemd, err := net.ListenPacket("unixgram", "notify")
			if err != nil {
				t.Fatal(err)
			}
			defer systemd.Close()
			t.Setenv("NOTIFY_SOCKET", "notify")
			t.Setenv("WATCHDOG_USEC", "600000")
			args := strings.Fields("serve --data-dir data --listen 127.0.0.1:0 --cluster-listen 127.0.0.1:0 " + flags)
			ctx, stop := context.WithCancel(t.Context())
			ended := make(chan int)
			go func() { ended <- run(ctx, args, io.Discard, t.Output()) }()
			defer func() { stop(); <-ended }()

			awaitMessage(t, systemd, "READY=1")
			awaitMessage(t, systemd, "WATCHDOG=1")

			var out, errs strings.Builder
			if run(ctx, []string{"cluster", "status", "--data-dir", "data"}, &out, &errs); out.Len() == 0 {
				t.Errorf("pier cluster status printed no status: %s", &errs)
			}
		})
	}
}

// awaitMessage reads the messages to systemd until the given one arrives.
func awaitMessage(t *testing.T, systemd net.PacketConn, want string) {
	t.Helper()
	_ = systemd.SetReadDeadline(time.Now().Add(time.Minute))

	message := make([]byte, 100)
	for {
		n, _, err := systemd.ReadFrom(message)
		if err != nil {
			t.Fatalf("systemd didn't receive %s: %v", want, err)
		}
		if string(message[:n]) == want {
			return
		}
	}
}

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

// `systemctl start pier` must end, also without a majority, and the next command must find the node.
func TestSystemdHearsOfTheStart(t *testing.T) {
	for name, flags := range map[string]string{
		"alone":          "",
		"first of three": "--join 127.0.0.1:1 --bootstrap-expect 3 --cluster-secret-file secret",
	} {
		t.Run(name, func(t *testing.T) {
			t.Chdir(t.TempDir()) // the path of a socket must be short
			if err := os.WriteFile("secret", []byte("q83vASNFZ4mrze8BI0VniavN7wEjRWeJq83vASNFZ4k="), 0o600); err != nil {
				t.Fatal(err)
			}
			systemd, err := net.ListenPacket("unixgram", "notify")
			if err != nil {
				t.Fatal(err)
			}
			defer systemd.Close()
			t.Setenv("NOTIFY_SOCKET", "notify")
			args := strings.Fields("serve --data-dir data --listen 127.0.0.1:0 --cluster-listen 127.0.0.1:0 " + flags)
			ctx, stop := context.WithCancel(t.Context())
			ended := make(chan int)
			go func() { ended <- run(ctx, args, io.Discard, t.Output()) }()
			defer func() { stop(); <-ended }()

			message := make([]byte, 100)
			_ = systemd.SetReadDeadline(time.Now().Add(time.Minute))
			if n, _, err := systemd.ReadFrom(message); err != nil || string(message[:n]) != "READY=1" {
				t.Fatalf("systemd has heard %q: %v", message[:n], err)
			}
			var out, errs strings.Builder
			if run(ctx, []string{"cluster", "status", "--data-dir", "data"}, &out, &errs); out.Len() == 0 {
				t.Errorf("pier cluster status: %s", &errs)
			}
		})
	}
}

package main

import (
	"bufio"
	"bytes"
	"cmp"
	"fmt"
	"io"
	"net"
	"net/http"
	"os/exec"
	"regexp"
	"strings"
	"syscall"
	"testing"

	"github.com/opencontainers/go-digest"
)

// Kubernetes removes a pod's network when its process ends, together with the bytes that the kernel has yet to send.
func TestStoppingNodeWaitsForTheEndOfAFinishedResponse(t *testing.T) {
	node := exec.CommandContext(t.Context(), "pier", "serve", "--data-dir", t.TempDir(),
		"--listen", "127.0.0.1:0", "--cluster-listen", "127.0.0.1:0")
	log, err := node.StderrPipe()
	if err = cmp.Or(err, node.Start()); err != nil {
		t.Fatal(err)
	}

	lines := bufio.NewScanner(log)
	awaitLine := func(text string) string {
		for lines.Scan() {
			if strings.Contains(lines.Text(), text) {
				return lines.Text()
			}
		}
		t.Fatalf("the node has ended without logging %q", text)
		return ""
	}
	address := regexp.MustCompile(`127\.0\.0\.1:\d+`).FindString(awaitLine("msg=ready"))

	// The blob fits into the node's send buffer, but not into the client's receive buffer.
	blob := make([]byte, 256<<10)
	url := fmt.Sprintf("http://%s/v2/app/blobs/uploads/?digest=%s", address, digest.FromBytes(blob))
	pushed, err := http.Post(url, "application/octet-stream", bytes.NewReader(blob))
	if err != nil {
		t.Fatal(err)
	}
	defer pushed.Body.Close()

	conn := dialWithSmallBuffer(t, address)
	fmt.Fprintf(conn, "GET /v2/app/blobs/%s HTTP/1.1\r\nHost: localhost\r\n\r\n", digest.FromBytes(blob))
	awaitLine("method=GET")

	if err := node.Process.Signal(syscall.SIGTERM); err != nil {
		t.Fatal(err)
	}
	awaitLine("waiting for slow clients")

	received, err := io.ReadAll(conn)
	if err != nil || !bytes.HasSuffix(received, blob) {
		t.Errorf("the client has received %d bytes and the error %v, want the whole blob", len(received), err)
	}

	_, _ = io.Copy(io.Discard, log)
	if err := node.Wait(); err != nil {
		t.Errorf("the node has ended with %v, want a clean stop", err)
	}
}

// dialWithSmallBuffer opens a connection that accepts only about 64 KiB until the test reads from it.
func dialWithSmallBuffer(t *testing.T, address string) net.Conn {
	t.Helper()

	conn, err := net.Dial("tcp", address)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = conn.Close() })

	if err := conn.(*net.TCPConn).SetReadBuffer(32 << 10); err != nil {
		t.Fatal(err)
	}
	return conn
}

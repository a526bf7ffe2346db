package main

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"

	"pier/cmd/pier/datadir"
	"pier/test/kit/wait"
)

// listener is a log buffer that calls the function heard as soon as the log contains the string in its text field.
type listener struct {
	bytes.Buffer
	text  string
	heard func()
}

func (l *listener) Write(p []byte) (int, error) {
	n, err := l.Buffer.Write(p)
	if strings.Contains(l.String(), l.text) {
		l.heard()
	}
	return n, err
}

// A node that has left its cluster prints how to use it again and keeps running, because Docker and systemd would
// restart it again and again.
func TestServeKeepsRunningAndAdvisesRejoinAfterLeaving(t *testing.T) {
	dir := t.TempDir()
	if err := datadir.Claim(dir); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(filepath.Join(dir, "node.json"), []byte(`{"id":"gone","phase":"left"}`), 0o600); err != nil {
		t.Fatal(err)
	}

	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	said, ended := make(chan struct{}), make(chan int, 1)
	log := &listener{text: "run `pier cluster rejoin`",
		heard: sync.OnceFunc(func() { close(said) })}
	go func() {
		ended <- run(ctx, []string{"serve", "--data-dir", dir, "--listen", "127.0.0.1:0", "--cluster-listen",
			"127.0.0.1:0"}, io.Discard, log)
	}()

	select {
	case <-said:
	case code := <-ended:
		t.Fatalf("pier serve exited with %d, want it to keep running; its log:\n%s", code, log)
	case <-time.After(time.Minute):
		t.Fatalf("pier serve didn't print how to rejoin the cluster")
	}

	select {
	case code := <-ended:
		t.Errorf("pier serve exited with %d, want it to keep running", code)
	case <-time.After(200 * time.Millisecond):
		cancel()
		if code := <-ended; code != 1 {
			t.Errorf("the interrupted pier serve exited with %d, want 1", code)
		}
	}
}

// stalledWriter simulates a log that nobody reads: Write blocks until the channel is closed.
type stalledWriter chan struct{}

func (w stalledWriter) Write(p []byte) (int, error) {
	<-w
	return len(p), nil
}

// A node that fails to start exits, even if nothing reads its log.
func TestFailedServeExitsAlthoughLogOutputBlocks(t *testing.T) {
	t.Parallel()

	stalled := make(stalledWriter)
	defer close(stalled)
	if code := run(t.Context(), []string{"serve", "--data-dir", os.DevNull}, io.Discard, stalled); code != 1 {
		t.Errorf("pier serve with an invalid data directory exited with %d, want 1", code)
	}
}

// Hooks that renew certificates send SIGHUP, because other servers reload their files then.
func TestNodeWithoutATerminalSurvivesSIGHUP(t *testing.T) {
	dir := t.TempDir()
	node := exec.CommandContext(t.Context(), "pier", "serve", "--data-dir", dir,
		"--listen", "127.0.0.1:0", "--cluster-listen", "127.0.0.1:0")
	node.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	if err := node.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = node.Wait() })

	checkHealth := func() error { return exec.CommandContext(t.Context(), "pier", "health", "--data-dir", dir).Run() }
	wait.Until(t, time.Minute, "the node is ready", checkHealth)

	if err := node.Process.Signal(syscall.SIGHUP); err != nil {
		t.Fatal(err)
	}
	if err := checkHealth(); err != nil {
		t.Errorf("after SIGHUP, pier health = %v, want success", err)
	}
}

func TestSecondSignalEndsTheWaitForTransfers(t *testing.T) {
	dir := t.TempDir()
	node := exec.CommandContext(t.Context(), "pier", "serve", "--data-dir", dir,
		"--listen", "127.0.0.1:0", "--cluster-listen", "127.0.0.1:0")
	log, err := node.StderrPipe()
	if err = cmp.Or(err, node.Start()); err != nil {
		t.Fatal(err)
	}

	lines := bufio.NewScanner(log)
	awaitLine := func(text string) {
		for lines.Scan() {
			if strings.Contains(lines.Text(), text) {
				return
			}
		}
		t.Fatalf("the node has ended without logging %q", text)
	}
	awaitLine("msg=ready")

	// The node asks for the body once the upload has begun, but never gets it.
	conn, err := net.Dial("unix", datadir.Socket(dir))
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()

	fmt.Fprintf(conn, "POST /v2/app/blobs/uploads/?digest=%s HTTP/1.1\r\nHost: localhost\r\n"+
		"Content-Length: 1\r\nExpect: 100-continue\r\n\r\n", digest.FromString("x"))
	if _, err := conn.Read(make([]byte, 1)); err != nil {
		t.Fatal(err)
	}

	for _, response := range []string{"finishing the transfers", "interrupting the remaining transfers"} {
		if err := node.Process.Signal(syscall.SIGTERM); err != nil {
			t.Fatal(err)
		}
		awaitLine(response)
	}

	_, _ = io.Copy(io.Discard, log)
	if err := node.Wait(); err != nil {
		t.Errorf("after the second signal, the node has ended with %v, want a clean stop", err)
	}
}

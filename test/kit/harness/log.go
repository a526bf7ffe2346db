package harness

import (
	"bytes"
	"log/slog"
	"os"
	"strings"
	"sync"
	"testing"
)

// logRecorder keeps a node's log lines across restarts, and forwards them to t.Log.
type logRecorder struct {
	t testing.TB

	mu    sync.Mutex
	lines []string
	// testEnded stops the forwarding, because t.Log panics after the test has ended.
	testEnded bool
}

func newLogRecorder(t testing.TB) *logRecorder {
	r := &logRecorder{t: t}
	t.Cleanup(func() {
		r.mu.Lock()
		defer r.mu.Unlock()
		r.testEnded = true
	})
	return r
}

// logger returns the logger for the named node. Set PIER_TEST_LOG=debug to see debug messages.
func (r *logRecorder) logger(name string) *slog.Logger {
	level := slog.LevelInfo
	if os.Getenv("PIER_TEST_LOG") == "debug" {
		level = slog.LevelDebug
	}

	handler := slog.NewTextHandler(r, &slog.HandlerOptions{Level: level})
	return slog.New(handler).With("on", name)
}

func (r *logRecorder) Write(p []byte) (int, error) {
	line := string(bytes.TrimRight(p, "\n"))

	r.mu.Lock()
	defer r.mu.Unlock()

	r.lines = append(r.lines, line)
	if !r.testEnded {
		r.t.Log(line)
	}
	return len(p), nil
}

// Logged returns how many of the node's log lines contain text, including the lines from before a restart.
func (x *Node) Logged(text string) int {
	x.log.mu.Lock()
	defer x.log.mu.Unlock()

	count := 0
	for _, line := range x.log.lines {
		if strings.Contains(line, text) {
			count++
		}
	}
	return count
}

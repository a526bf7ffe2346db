package harness

import (
	"bytes"
	"log/slog"
	"os"
	"strings"
	"sync"
	"testing"
)

// logRecorder keeps a node's log, also over restarts, and passes it to t.Log.
type logRecorder struct {
	t         testing.TB
	mu        sync.Mutex
	testEnded bool // t.Log must not be called when the test has ended
	lines     []string
}

func newLogRecorder(t testing.TB) *logRecorder {
	j := &logRecorder{t: t}
	t.Cleanup(func() {
		j.mu.Lock()
		defer j.mu.Unlock()
		j.testEnded = true
	})
	return j
}

func (j *logRecorder) logger(name string) *slog.Logger {
	level := slog.LevelInfo
	if os.Getenv("PIER_TEST_LOG") == "debug" {
		level = slog.LevelDebug
	}
	return slog.New(slog.NewTextHandler(j, &slog.HandlerOptions{Level: level})).With("on", name)
}

func (j *logRecorder) Write(p []byte) (int, error) {
	line := string(bytes.TrimRight(p, "\n"))
	j.mu.Lock()
	defer j.mu.Unlock()
	j.lines = append(j.lines, line)
	if !j.testEnded {
		j.t.Log(line)
	}
	return len(p), nil
}

// Logged returns how many lines of the node's log contain the text.
func (x *Node) Logged(text string) int {
	x.log.mu.Lock()
	defer x.log.mu.Unlock()
	n := 0
	for _, line := range x.log.lines {
		if strings.Contains(line, text) {
			n++
		}
	}
	return n
}

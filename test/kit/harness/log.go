package harness

import (
	"bytes"
	"log/slog"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"

	"pier/fsm"
)

// logRecorder keeps a node's log lines across restarts, and forwards them to the test's output.
type logRecorder struct {
	t testing.TB

	mu    sync.Mutex
	lines []string
	// testEnded stops the forwarding, because the output panics after the test has ended.
	testEnded bool
	// hasBug makes the message about an undecodable command panic; see Node.SetBug.
	hasBug bool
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

	if r.hasBug && strings.Contains(line, "in the Raft log that can't be decoded") {
		panic("a planted bug")
	}

	r.lines = append(r.lines, line)
	if !r.testEnded {
		_, _ = r.t.Output().Write(p)
	}
	return len(p), nil
}

// Logged returns how many of the node's log lines contain all the texts, including the lines from before a restart.
func (x *Node) Logged(texts ...string) int {
	x.log.mu.Lock()
	defer x.log.mu.Unlock()

	count := 0
	for _, line := range x.log.lines {
		isMissing := func(text string) bool { return !strings.Contains(line, text) }
		if !slices.ContainsFunc(texts, isMissing) {
			count++
		}
	}
	return count
}

// SetBug sets whether the node panics while it applies the entry of TriggerBug. The setting outlasts restarts.
func (x *Node) SetBug(hasBug bool) {
	x.log.mu.Lock()
	defer x.log.mu.Unlock()

	x.log.hasBug = hasBug
}

// TriggerBug proposes a log entry that changes nothing, but that makes the nodes panic on which SetBug is enabled. The
// entry is a truncated command: applying it logs a message, and the harness's logger panics on that message.
func (x *Node) TriggerBug() {
	command, err := fsm.Encode(fsm.CommandID{}, fsm.SetSetting{Key: "bug", Value: "truncated"})
	x.cluster.Must(err)

	// The proposal fails if the leader has the bug.
	_, _, _ = x.Cluster().Append(x.cluster.T.Context(), command[:len(command)-2])
}

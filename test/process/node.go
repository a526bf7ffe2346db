package process

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"pier/api/client"
)

// startMark begins the part of a log that belongs to one start.
const startMark = "--- start "

// Node is a process that can be stopped and started again. Its methods are safe for concurrent use.
type Node struct {
	Name    string
	DataDir string
	URL     string
	// Args are the flags of pier serve for the next start.
	Args []string

	enter   []string // the command line before the program
	serve   []string // the command line between the program and Args
	logPath string
	client  *http.Client

	mu      sync.Mutex
	binary  string
	last    *run // nil before the first start
	crashes []string
}

// run is the process of one start.
type run struct {
	cmd      *exec.Cmd
	ended    chan struct{}
	err      error // the result of Wait; read it after ended is closed
	expected bool  // its end is no crash
	killed   bool
}

func (r *run) running() bool {
	if r == nil {
		return false
	}
	select {
	case <-r.ended:
		return false
	default:
		return true
	}
}

// Start starts the node unless it is running, and appends to its log file. It doesn't wait until the node is ready.
func (n *Node) Start() error {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.last.running() {
		return nil
	}
	log, err := os.OpenFile(n.logPath, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o644)
	if err != nil {
		return fmt.Errorf("open %s's log: %w", n.Name, err)
	}
	defer func() { _ = log.Close() }()
	fmt.Fprintf(log, "%s%s\n", startMark, time.Now().Format(time.TimeOnly))
	line := slices.Concat(n.enter, []string{n.binary}, n.serve, n.Args)
	cmd := exec.Command(line[0], line[1:]...)
	cmd.Stdout, cmd.Stderr = log, log
	cmd.SysProcAttr = deathSignal()
	if err := cmd.Start(); err != nil {
		return fmt.Errorf("start %s: %w", n.Name, err)
	}
	r := &run{cmd: cmd, ended: make(chan struct{})}
	n.last = r
	go func() {
		r.err = cmd.Wait()
		n.mu.Lock()
		defer n.mu.Unlock()
		if !r.expected {
			n.crashes = append(n.crashes, fmt.Sprintf("%s ended by itself: %v: %s", n.Name, r.err, n.LastLines(2)))
		}
		close(r.ended)
	}()
	return nil
}

// SetBinary sets the program for the next start and for commands.
func (n *Node) SetBinary(path string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.binary = path
}

// PID returns the process ID of the last start.
func (n *Node) PID() int {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.last.cmd.Process.Pid
}

// Signal sends a signal to the node, if it is running.
func (n *Node) Signal(s syscall.Signal) error {
	_, err := n.signal(s)
	return err
}

// signal also returns the last run. It returns nil if the node was killed before, or never started.
func (n *Node) signal(s syscall.Signal) (*run, error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	r := n.last
	if r == nil || r.killed && !r.running() {
		return nil, nil
	}
	r.killed = r.killed || s == syscall.SIGKILL
	r.expected = r.expected || r.killed || s == syscall.SIGTERM
	if err := r.cmd.Process.Signal(s); err != nil && !errors.Is(err, os.ErrProcessDone) {
		return nil, fmt.Errorf("signal %s: %w", n.Name, err)
	}
	return r, nil
}

// Kill ends the node with SIGKILL, if it is running, and waits for it.
func (n *Node) Kill() error {
	r, err := n.signal(syscall.SIGKILL)
	if r != nil {
		<-r.ended
	}
	return err
}

// Stop sends SIGTERM and waits up to 20 s. It returns an error if the node doesn't end in that time, or has failed now
// or earlier. After Kill it does nothing.
func (n *Node) Stop() error {
	r, err := n.signal(syscall.SIGTERM)
	if r == nil {
		return err
	}
	select {
	case <-r.ended:
		if r.err != nil {
			return fmt.Errorf("%s ended badly: %w", n.Name, r.err)
		}
		return nil
	case <-time.After(20 * time.Second):
		return errors.Join(fmt.Errorf("%s did not end within 20 s of SIGTERM", n.Name), n.Kill())
	}
}

// ExpectEnd declares that the node ends or has ended for a known reason, so that TakeCrashes doesn't report it.
func (n *Node) ExpectEnd() {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.last.expected, n.crashes = true, nil
}

// TakeCrashes describes each time that the node has ended by itself since the last call.
func (n *Node) TakeCrashes() []string {
	n.mu.Lock()
	defer n.mu.Unlock()
	out := n.crashes
	n.crashes = nil
	return out
}

// Log returns what the node has printed since its last start.
func (n *Node) Log() string {
	log, _ := os.ReadFile(n.logPath) // a node that never started has printed nothing
	return string(log[max(0, bytes.LastIndex(log, []byte(startMark))):])
}

// LastLines returns the last lines of Log as one line.
func (n *Node) LastLines(count int) string {
	lines := strings.Split(strings.TrimSpace(n.Log()), "\n")
	return strings.Join(lines[max(0, len(lines)-count):], " | ")
}

// Pier runs a pier command with this node's data directory, and returns its output. If the command fails, the error
// contains its standard error and wraps an *exec.ExitError.
func (n *Node) Pier(ctx context.Context, args ...string) (string, error) {
	return n.PierWithInput(ctx, "", args...)
}

// PierWithInput is Pier with a text on the standard input.
func (n *Node) PierWithInput(ctx context.Context, input string, args ...string) (string, error) {
	n.mu.Lock()
	cmd := exec.CommandContext(ctx, n.binary, append(args, "--data-dir", n.DataDir)...)
	n.mu.Unlock()
	cmd.Stdin = strings.NewReader(input)
	out, err := cmd.Output()
	var exit *exec.ExitError
	if errors.As(err, &exit) {
		err = fmt.Errorf("pier %s on %s: %w: %s", strings.Join(args, " "), n.Name, err, exit.Stderr)
	}
	return strings.TrimSpace(string(out)), err
}

// Status returns what pier cluster status prints. If the cluster isn't healthy, it also returns an error.
func (n *Node) Status(ctx context.Context) (client.Status, error) {
	var s client.Status
	out, err := n.Pier(ctx, "cluster", "status", "-o", "json")
	return s, errors.Join(err, json.Unmarshal([]byte(out), &s))
}

// WaitEnd waits until the process ends by itself. It returns an error if the process fails or ctx ends first.
func (n *Node) WaitEnd(ctx context.Context) error {
	n.mu.Lock()
	r := n.last
	n.mu.Unlock()
	select {
	case <-r.ended:
		return r.err
	case <-ctx.Done():
		return fmt.Errorf("%s is still running: %w", n.Name, ctx.Err())
	}
}

// CheckReady returns nil if the node accepts pushes, and otherwise the reason.
func (n *Node) CheckReady(ctx context.Context) error { return n.probe(ctx, "/readyz?for=push") }

// WaitReady waits until the node accepts pushes. If ctx ends first, the error contains the reason why the node isn't
// ready.
func (n *Node) WaitReady(ctx context.Context) error {
	if err := poll(ctx, func() error { return n.CheckReady(ctx) }); err != nil {
		return fmt.Errorf("%w; %s ends with: %s", err, n.logPath, n.LastLines(1))
	}
	return nil
}

// WaitUp waits until the node answers requests, even if it isn't ready.
func (n *Node) WaitUp(ctx context.Context) error {
	return poll(ctx, func() error { return n.probe(ctx, "/healthz") })
}

func (n *Node) probe(ctx context.Context, path string) error {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, n.URL+path, nil)
	if err != nil {
		return err
	}
	resp, err := n.client.Do(req)
	if err != nil {
		return fmt.Errorf("%s doesn't answer: %w", n.Name, err)
	}
	defer func() { _ = resp.Body.Close() }()
	if resp.StatusCode != http.StatusOK {
		body, _ := io.ReadAll(resp.Body) // only for the message
		return fmt.Errorf("%s answers %s with %s: %s", n.Name, path, resp.Status, bytes.TrimSpace(body))
	}
	return nil
}

// poll calls f until it returns nil. If ctx ends first, the error contains the last one from f.
func poll(ctx context.Context, f func() error) error {
	tick := time.NewTicker(50 * time.Millisecond)
	defer tick.Stop()
	for {
		err := f()
		if err == nil {
			return nil
		}
		select {
		case <-ctx.Done():
			return errors.Join(ctx.Err(), err)
		case <-tick.C:
		}
	}
}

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
	"regexp"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"pier/api/client"
)

// startMark is written to a node's log file at each start, so that Log can find the output of the latest run.
const startMark = "--- start "

// Node is a `pier serve` process that can be stopped and started again. Its methods are safe for concurrent use.
type Node struct {
	Name    string
	DataDir string
	URL     string
	// Args are additional flags of `pier serve`. Changes take effect at the next start.
	Args []string

	// The node's command line is enter, binary, serve and Args, in this order. enter switches to the node's network
	// namespace, if it has one.
	enter   []string
	serve   []string
	logPath string
	client  *http.Client

	mu     sync.Mutex
	binary string
	// last is the most recent process, or nil before the first start.
	last    *run
	crashes []string
}

// run is one process of a node, from its start until it exits.
type run struct {
	cmd *exec.Cmd
	// ended is closed when the process has exited. After that, err holds the result of cmd.Wait.
	ended chan struct{}
	err   error
	// expected is set if the test has caused or announced the exit, which then isn't reported as a crash.
	expected bool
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

// Start starts the node unless it is already running, and doesn't wait until it is ready. The node's output is appended
// to its log file. Start fails if that file can't be opened or the binary can't be executed.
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

	argv := slices.Concat(n.enter, []string{n.binary}, n.serve, quickStopFlags(n.binary), n.Args)
	cmd := exec.Command(argv[0], argv[1:]...)
	cmd.Stdout = log
	cmd.Stderr = log
	cmd.SysProcAttr = deathSignal()
	if err := cmd.Start(); err != nil {
		return fmt.Errorf("start %s: %w", n.Name, err)
	}

	n.last = &run{cmd: cmd, ended: make(chan struct{})}
	go n.monitor(n.last)
	return nil
}

// quickStopFlags turns the shutdown delay off, unless the binary is too old to have one.
func quickStopFlags(binary string) []string {
	const flag = "--shutdown-delay=0s"

	answer, asked := knowsShutdownDelay.Load(binary)
	if !asked {
		answer = exec.Command(binary, "serve", flag, "--help").Run() == nil
		knowsShutdownDelay.Store(binary, answer)
	}

	if known, _ := answer.(bool); !known {
		return nil
	}
	return []string{flag}
}

// knowsShutdownDelay caches the answers for quickStopFlags by path, so that benchmarks of a restart don't time them.
var knowsShutdownDelay sync.Map

// monitor waits for a process to exit, and records a crash if the exit was unexpected.
func (n *Node) monitor(r *run) {
	r.err = r.cmd.Wait()

	n.mu.Lock()
	defer n.mu.Unlock()

	if !r.expected {
		n.crashes = append(n.crashes, fmt.Sprintf("%s exited unexpectedly: %v: %s", n.Name, r.err, n.LastLines(2)))
	}
	close(r.ended)
}

// SetBinary changes the binary that the next Start and all later commands use. It doesn't affect the running process.
func (n *Node) SetBinary(path string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.binary = path
}

// PID returns the ID of the node's most recent process. The node must have been started.
func (n *Node) PID() int {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.last.cmd.Process.Pid
}

// Signal sends a signal to the node. It fails only if the node is running and the signal can't be delivered.
func (n *Node) Signal(s syscall.Signal) error {
	_, err := n.signal(s)
	return err
}

// signal sends a signal to the node's most recent process, and returns that process so that the caller can wait for it.
// It returns nil if the node was never started, or has already been killed.
func (n *Node) signal(s syscall.Signal) (*run, error) {
	n.mu.Lock()
	defer n.mu.Unlock()

	r := n.last
	if r == nil || (r.killed && !r.running()) {
		return nil, nil
	}

	if s == syscall.SIGKILL {
		r.killed = true
	}
	if s == syscall.SIGKILL || s == syscall.SIGTERM {
		r.expected = true
	}

	if err := r.cmd.Process.Signal(s); err != nil && !errors.Is(err, os.ErrProcessDone) {
		return nil, fmt.Errorf("signal %s: %w", n.Name, err)
	}
	return r, nil
}

// Kill sends SIGKILL if the node is running, and waits for it to exit. It fails if the signal can't be delivered.
func (n *Node) Kill() error {
	r, err := n.signal(syscall.SIGKILL)
	if r != nil {
		<-r.ended
	}
	return err
}

// Stop sends SIGTERM, and kills the node if it hasn't exited after a minute. Stop returns an error if the node had to
// be killed or exited with an error, even if that exit happened before the call. After Kill, Stop does nothing.
func (n *Node) Stop() error {
	r, err := n.signal(syscall.SIGTERM)
	if r == nil {
		return err
	}

	select {
	case <-r.ended:
		if r.err != nil {
			return fmt.Errorf("%s exited with an error: %w", n.Name, r.err)
		}
		return nil
	case <-time.After(330 * time.Second): // This is the timeout of the systemd unit.
		return errors.Join(fmt.Errorf("%s did not exit in time after SIGTERM", n.Name), n.Kill())
	}
}

// ExpectEnd declares that the node has exited or will exit for a known reason, so that TakeCrashes doesn't report it.
func (n *Node) ExpectEnd() {
	n.mu.Lock()
	defer n.mu.Unlock()

	n.last.expected = true
	n.crashes = nil
}

// TakeCrashes returns a description of each unexpected exit of the node since the previous call.
func (n *Node) TakeCrashes() []string {
	n.mu.Lock()
	defer n.mu.Unlock()
	out := n.crashes
	n.crashes = nil
	return out
}

// Log returns what the node has printed since its most recent start.
func (n *Node) Log() string {
	log, _ := os.ReadFile(n.logPath) // The file is missing if the node was never started.
	start := max(0, bytes.LastIndex(log, []byte(startMark)))
	return string(log[start:])
}

// stateAlarm matches the log lines with which a node reports that its state is damaged or disputed.
var stateAlarm = regexp.MustCompile(`(this node's state is damaged|the nodes' states differ).*`)

// StateAlarm returns the first report of a damaged or disputed state in any run of the node, or "" if there is none.
func (n *Node) StateAlarm() string {
	log, _ := os.ReadFile(n.logPath) // The file is missing if the node was never started.
	return string(stateAlarm.Find(log))
}

// LastLines returns the last count lines of the node's log, joined by " | " for use in an error message.
func (n *Node) LastLines(count int) string {
	lines := strings.Split(strings.TrimSpace(n.Log()), "\n")
	return strings.Join(lines[max(0, len(lines)-count):], " | ")
}

// Pier runs a pier command with this node's data directory, and returns its output. If the command fails, the error
// contains its standard error and wraps an *exec.ExitError.
func (n *Node) Pier(ctx context.Context, args ...string) (string, error) {
	return n.PierWithInput(ctx, "", args...)
}

// PierWithInput is like Pier and returns the same errors, but passes input to the command's standard input.
func (n *Node) PierWithInput(ctx context.Context, input string, args ...string) (string, error) {
	n.mu.Lock()
	cmd := exec.CommandContext(ctx, n.binary, append(args, "--data-dir", n.DataDir)...)
	n.mu.Unlock()
	cmd.Stdin = strings.NewReader(input)

	out, err := cmd.Output()
	if exit, ok := errors.AsType[*exec.ExitError](err); ok {
		err = fmt.Errorf("pier %s on %s: %w: %s", strings.Join(args, " "), n.Name, err, exit.Stderr)
	}
	return strings.TrimSpace(string(out)), err
}

// Status returns the output of `pier cluster status`. If the cluster isn't healthy, it returns both the status and an
// error.
func (n *Node) Status(ctx context.Context) (client.Status, error) {
	out, commandErr := n.Pier(ctx, "cluster", "status", "-o", "json")

	var status client.Status
	decodeErr := json.Unmarshal([]byte(out), &status)
	return status, errors.Join(commandErr, decodeErr)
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

// CheckReady returns nil if the node accepts pushes, and otherwise an error that says why it doesn't.
func (n *Node) CheckReady(ctx context.Context) error { return n.probe(ctx, "/readyz?for=push") }

// WaitReady waits until the node accepts pushes. If ctx ends first, the error contains the reason why the node isn't
// ready.
func (n *Node) WaitReady(ctx context.Context) error {
	if err := Poll(ctx, func() error { return n.CheckReady(ctx) }); err != nil {
		return fmt.Errorf("%w; %s ends with: %s", err, n.logPath, n.LastLines(1))
	}
	return nil
}

// WaitUp waits until the node responds to requests, even if it isn't ready yet. It fails if ctx ends first.
func (n *Node) WaitUp(ctx context.Context) error {
	return Poll(ctx, func() error { return n.probe(ctx, "/healthz") })
}

func (n *Node) probe(ctx context.Context, path string) error {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, n.URL+path, nil)
	if err != nil {
		return err
	}

	resp, err := n.client.Do(req)
	if err != nil {
		return fmt.Errorf("%s is unreachable: %w", n.Name, err)
	}
	defer func() { _ = resp.Body.Close() }()

	if resp.StatusCode != http.StatusOK {
		body, _ := io.ReadAll(resp.Body) // A partial body is good enough for the error message.
		return fmt.Errorf("%s responded to %s with %s: %s", n.Name, path, resp.Status, bytes.TrimSpace(body))
	}
	return nil
}

// Poll calls check every 50 ms until it returns nil. If ctx ends first, the result includes the last error of check.
func Poll(ctx context.Context, check func() error) error {
	ticker := time.NewTicker(50 * time.Millisecond)
	defer ticker.Stop()

	for {
		err := check()
		if err == nil {
			return nil
		}

		select {
		case <-ctx.Done():
			return errors.Join(ctx.Err(), err)
		case <-ticker.C:
		}
	}
}

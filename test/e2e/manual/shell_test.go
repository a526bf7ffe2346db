//go:build e2e

package manual

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"runtime"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/johannesboyne/gofakes3"
	"github.com/johannesboyne/gofakes3/backend/s3mem"
	"golang.org/x/sys/unix"
)

// waitTimeout is how long one script may run. It is longer than the timeout of `await` in testdata/shell.sh.
const waitTimeout = 4 * time.Minute

// shell runs testdata/shell.sh in a sandbox. Its standard input is a terminal, so commands prompt for confirmation. Its
// output is a pipe, so they draw no progress bars.
type shell struct {
	scripts io.Writer
	pipe    *os.File
	output  *bufio.Reader
}

// exitCode is the error of a script that has ended with a code other than 0.
type exitCode string

func (c exitCode) Error() string { return "exit code " + string(c) }

func startShell(t *testing.T, programs []string) *shell {
	scriptsR, scriptsW, err := os.Pipe()
	must(t, err)
	outputR, outputW, err := os.Pipe()
	must(t, err)
	keyboard, terminal := openTerminal(t)

	cmd := exec.Command("unshare", append([]string{
		"--mount", "--net", "--uts", "--pid", "--fork", "--kill-child", "--propagation", "private",
		"sh", "testdata/machine.sh", repository,
	}, programs...)...)
	cmd.Env = []string{"PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"}
	cmd.Stdin, cmd.Stdout, cmd.Stderr, cmd.ExtraFiles = terminal, outputW, outputW, []*os.File{scriptsR, keyboard}
	// Start a new session, so that no program can reach the terminal of go test.
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	must(t, errors.Join(cmd.Start(), scriptsR.Close(), outputW.Close(), terminal.Close(), keyboard.Close()))

	s := &shell{scripts: scriptsW, pipe: outputR, output: bufio.NewReader(outputR)}
	t.Cleanup(func() {
		// Closing the pipe makes the shell print the servers' logs and exit.
		_ = scriptsW.Close()
		_ = outputR.SetReadDeadline(time.Now().Add(time.Minute))
		if logs, _ := io.ReadAll(s.output); t.Failed() {
			t.Logf("%s", logs)
		}
		_, _, _ = cmd.Process.Kill(), cmd.Wait(), outputR.Close() // this ends all processes of the machine
	})

	if out, err := s.run("true"); err != nil {
		t.Fatalf("starting the sandbox's shell failed: %v\n%s", err, out)
	}

	serveS3(t, cmd.Process.Pid)
	return s
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// run runs a script in the shell, and returns its output.
func (s *shell) run(script string) (string, error) {
	_, err := io.WriteString(s.scripts, script+"\x00")
	if err = errors.Join(err, s.pipe.SetReadDeadline(time.Now().Add(waitTimeout))); err != nil {
		return "", err
	}

	var out strings.Builder
	for {
		line, err := s.output.ReadString('\n')
		text, code, ended := strings.Cut(line, "\x00exit ")
		out.WriteString(text)

		switch code = strings.TrimSpace(code); {
		case err != nil:
			return out.String(), fmt.Errorf("the shell has ended or hangs: %w", err)
		case ended && code == "0":
			return out.String(), nil
		case ended:
			return out.String(), exitCode(code)
		}
	}
}

// openTerminal returns the two ends of a new pseudoterminal.
func openTerminal(t *testing.T) (keyboard, terminal *os.File) {
	keyboard, err := os.OpenFile("/dev/ptmx", os.O_RDWR|unix.O_NOCTTY, 0)
	must(t, err)
	must(t, unix.IoctlSetPointerInt(int(keyboard.Fd()), unix.TIOCSPTLCK, 0))
	number, err := unix.IoctlGetInt(int(keyboard.Fd()), unix.TIOCGPTN)
	must(t, err)
	terminal, err = os.OpenFile(fmt.Sprint("/dev/pts/", number), os.O_RDWR|unix.O_NOCTTY, 0)
	must(t, err)
	return keyboard, terminal
}

// serveS3 serves the bucket "bucket" on port 9000 in the isolated network of a process.
func serveS3(t *testing.T, pid int) {
	network, err := os.Open(fmt.Sprintf("/proc/%d/ns/net", pid))
	must(t, err)
	var listener net.Listener
	done := make(chan error)
	go func() {
		runtime.LockOSThread() // the thread ends with the goroutine, so no other code runs in that network
		err := unix.Setns(int(network.Fd()), unix.CLONE_NEWNET)
		if err == nil {
			listener, err = net.Listen("tcp4", ":9000")
		}
		done <- err
	}()
	backend := s3mem.New()
	must(t, errors.Join(<-done, network.Close(), backend.CreateBucket("bucket")))
	server := &http.Server{Handler: gofakes3.New(backend).Server()}
	go func() { _ = server.Serve(listener) }()
	t.Cleanup(func() { _ = server.Close() })
}

//go:build e2e

package clients

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"pier/test/kit/wait"
)

// insideLAN names the environment variable that is set on the client machine of the network from testdata/lan.sh.
const insideLAN = "PIER_TEST_LAN"

// inLAN reports whether the test is running on the client machine of the simulated network. If it isn't, inLAN creates
// the network, runs the calling test there in a child process, and returns false.
func inLAN(t *testing.T) bool {
	t.Helper()

	if os.Getenv(insideLAN) != "" {
		return true
	}

	dir := t.TempDir()
	run(t, []string{"CGO_ENABLED=0"}, "go", "build", "-o", filepath.Join(dir, "pier"), "pier/cmd/pier")
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}

	ctx, cancel := context.WithTimeout(t.Context(), 8*time.Minute)
	defer cancel()
	cmd := exec.CommandContext(ctx, "unshare",
		"--mount", "--net", "--pid", "--fork", "--kill-child", "--mount-proc", "--propagation", "private",
		"sh", "testdata/lan.sh", self, "-test.run", "^"+t.Name()+"$", "-test.v", "-test.timeout", "8m")
	path := strings.Join([]string{dir, filepath.Join(repository(t), ".build", "bin"), os.Getenv("PATH")}, ":")
	cmd.Env = append(os.Environ(), insideLAN+"=1", "PATH="+path)
	cmd.WaitDelay = 10 * time.Second

	out, err := cmd.CombinedOutput()
	t.Logf("on the client:\n%s", out)
	if err != nil {
		t.Errorf("the test failed on the client machine: %v", err)
	}

	return false
}

// machines returns the machines that run nodes.
func machines() []string { return []string{"node1", "node2", "node3"} }

// names returns the addresses by which clients reach the machines.
func names() []string {
	return []string{"registry1.lan:5000", "registry2.lan:5000", "registry3.lan:5000"}
}

// startNodes runs pier serve on the three machines, as in "Use configuration management" of docs/guides/install.md,
// and waits until they accept pushes.
func startNodes(t *testing.T) {
	t.Helper()
	run(t, nil, "sh", "-c", "umask 077 && head -c 32 /dev/urandom | base64 >"+secretFile)
	for _, m := range machines() {
		if err := os.MkdirAll(home(m), 0o700); err != nil {
			t.Fatal(err)
		}
		startNode(t, m)
	}
	for _, m := range machines() {
		waitForPushes(t, m)
	}
}

const secretFile = "/etc/pier/cluster.secret"

func startNode(t *testing.T, m string) {
	t.Helper()
	background(t, home(m), m, "ip", "netns", "exec", m, "pier", "serve", "--open", "--tls", "auto",
		"--hostnames", strings.Replace(m, "node", "registry", 1)+".lan",
		"--listen", "0.0.0.0:5000", "--name", m, "--cluster-advertise", m+":7000", "--cluster-listen", "0.0.0.0:7000",
		"--join", "node1:7000,node2:7000,node3:7000", "--bootstrap-expect", "3", "--cluster-secret-file", secretFile)
}

// startEngines runs containerd and the Docker engine on the client.
func startEngines(t *testing.T) {
	t.Helper()
	background(t, "/", "containerd", "containerd")
	background(t, "/", "dockerd", "dockerd",
		"--bridge=none", "--iptables=false", "--ip6tables=false", "--storage-driver=vfs",
		"--containerd=/run/containerd/containerd.sock",
		"--max-concurrent-uploads=100") // One engine stands for many clients, whose stuck pushes mustn't delay each other.
	wait.Until(t, 30*time.Second, "the Docker engine answers", func() error {
		_, err := attempt("/", nil, "", "docker", "info")
		return err
	})
}

// home returns the working directory on a machine. pier serve keeps ./data there, and the other commands find it.
func home(machine string) string { return filepath.Join("/run", machine+".home") }

// runOn runs a command on a machine, in its working directory.
func runOn(machine string, args ...string) (string, error) {
	return attempt(home(machine), nil, "", "ip", append([]string{"netns", "exec", machine}, args...)...)
}

// must returns a function that fails the test if it gets an error, and otherwise returns the output.
func must(t *testing.T) func(string, error) string {
	return func(out string, err error) string {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
		return out
	}
}

// attempt runs a program and returns its output. If the program fails, the returned error includes the output.
func attempt(dir string, env []string, stdin string, name string, args ...string) (string, error) {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	cmd := exec.CommandContext(ctx, name, args...)
	cmd.Dir, cmd.Env, cmd.Stdin = dir, append(os.Environ(), env...), strings.NewReader(stdin)
	out, err := cmd.CombinedOutput()
	text := strings.TrimSpace(string(out))
	if err != nil {
		err = fmt.Errorf("%s %s: %w\n%s", name, strings.Join(args, " "), err, text)
	}
	return text, err
}

// runAtTerminal runs a command line at a terminal, and types one answer at each prompt.
func runAtTerminal(dir string, line string, answers ...string) (string, error) {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()

	cmd := exec.CommandContext(ctx, "script", "--quiet", "--flush", "--return", "--command", line, "/dev/null")
	cmd.Dir = dir

	in, err := cmd.StdinPipe()
	if err != nil {
		return "", err
	}
	out, err := cmd.StdoutPipe()
	if err != nil {
		return "", err
	}

	if err := cmd.Start(); err != nil {
		return "", err
	}

	var all bytes.Buffer
	var faults []error
	for buf := make([]byte, 4096); ; {
		n, err := out.Read(buf)
		all.Write(buf[:n])
		if len(answers) > 0 && bytes.HasSuffix(bytes.TrimRight(all.Bytes(), " "), []byte(":")) {
			_, writeErr := io.WriteString(in, answers[0]+"\n")
			faults, answers = append(faults, writeErr), answers[1:]
		}
		if err != nil {
			// The output has ended. Wait reports any real error.
			break
		}
	}

	if err := cmd.Wait(); err != nil {
		faults = append(faults, fmt.Errorf("%s: %w\n%s", line, err, all.String()))
	}
	return strings.TrimSpace(all.String()), errors.Join(faults...)
}

// background runs a program until the test ends. If the test has failed, it logs the program's output.
func background(t *testing.T, dir, title, name string, args ...string) *os.Process {
	t.Helper()

	var out bytes.Buffer
	ctx, cancel := context.WithCancel(context.Background())
	cmd := exec.CommandContext(ctx, name, args...)
	cmd.Dir, cmd.Stdout, cmd.Stderr = dir, &out, &out
	cmd.Cancel = func() error { return cmd.Process.Signal(os.Interrupt) }
	cmd.WaitDelay = 15 * time.Second

	if err := cmd.Start(); err != nil {
		cancel()
		t.Fatal(err)
	}

	t.Cleanup(func() {
		cancel()
		_ = cmd.Wait() // an error is expected, since the program was interrupted
		if t.Failed() {
			t.Logf("%s said:\n%s", title, out.String()[max(0, out.Len()-8000):])
		}
	})

	return cmd.Process
}

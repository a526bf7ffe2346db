//go:build e2e

package docker

import (
	"bufio"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"pier/test/kit/wait"
)

// interruptChildren sends SIGINT, as Ctrl-C does, to the children of a process. go run itself would exit with 1 after a
// SIGINT, whatever its program returns.
func interruptChildren(t *testing.T, pid int) {
	t.Helper()
	lists, err := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/children", pid))
	if err != nil {
		t.Fatal(err)
	}
	for _, list := range lists {
		// Ignore the error, because the thread may have exited.
		children, _ := os.ReadFile(list)
		for child := range strings.FieldsSeq(string(children)) {
			if _, err := try("", nil, "kill", "-INT", child); err != nil {
				t.Error(err)
			}
		}
	}
}

// The test starts `pier dev` in a fresh clone, in each way that a user might. It runs the printed commands as a second
// terminal would, in a new shell and in another directory.
func TestDevPrintsWorkingCommands(t *testing.T) {
	clone := cleanTree(t)
	if _, err := try(clone, nil, "go", "build", "-o", "bin/pier", "./cmd/pier"); err != nil {
		t.Fatal(err)
	}
	installed := []string{"PATH=" + filepath.Join(clone, "bin") + ":" + os.Getenv("PATH")}

	for _, c := range []struct {
		name, command string
		env           []string
		want          string // a part of the printed commands
	}{
		{"go run", "go run ./cmd/pier dev", nil, "\ngo run ./cmd/pier cluster status --server 127.0.0.1:5001"},
		{"demo", "go run ./cmd/pier dev --demo", nil, "\ngo run ./cmd/pier cluster status --data-dir /"},
		{"relative paths", "bin/pier dev --data-dir 'my data'", nil, "/bin/pier cluster status"},
		{"installed", "pier dev", installed, "docker pull 127.0.0.1:5003/hello:1\npier cluster status"},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Cleanup(removeHelloImages)

			commands := printedCommands(startDev(t, clone, c.env, c.command))
			script := strings.Join(commands, "\n")
			if !strings.Contains(script, c.want) {
				t.Errorf("want %q among the commands that pier dev printed:\n%s", c.want, script)
			}

			// Retry the printed commands until they succeed, because the cluster status can be degraded while the nodes
			// replicate the last push.
			elsewhere := t.TempDir()
			wait.Until(t, healthLimit, "the printed commands succeed", func() error {
				_, err := try(elsewhere, c.env, "sh", "-ec", script)
				return err
			})
		})
	}
}

// printedCommands returns the commands in the output of `pier dev`. These are all indented lines, except for the
// addresses of the nodes and the accounts of the demo.
func printedCommands(output []string) []string {
	var commands []string
	for _, line := range output {
		text, indented := strings.CutPrefix(line, "  ")
		if indented && !strings.HasPrefix(text, "http://") && !strings.HasPrefix(text, "example-") {
			commands = append(commands, text)
		}
	}

	return commands
}

// removeHelloImages removes the example image of `pier dev` from the engine, if it is there.
func removeHelloImages() {
	for _, address := range ports() {
		_, _ = try("", nil, "docker", "rmi", address+"/hello:1")
	}
}

// startDev runs a shell command that starts `pier dev`, and returns the lines that it prints until it is ready. When
// the test ends, startDev interrupts the command and checks that it stops cleanly.
func startDev(t *testing.T, dir string, env []string, command string) []string {
	t.Helper()

	cmd := exec.Command("sh", "-c", "exec "+command)
	cmd.Dir = dir
	cmd.Env = slices.Concat(os.Environ(), env)
	cmd.Stderr = os.Stderr
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}

	out, err := cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}

	lines := bufio.NewScanner(out)
	limit := time.AfterFunc(5*time.Minute, func() { _ = syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) })
	t.Cleanup(func() {
		defer limit.Stop()

		if strings.HasPrefix(command, "go run ") {
			interruptChildren(t, cmd.Process.Pid)
		} else {
			_ = cmd.Process.Signal(os.Interrupt)
		}

		readUntil(t, lines, "stopped")
		if err := cmd.Wait(); err != nil {
			t.Errorf("%s exited with %v after an interrupt, want exit code 0", command, err)
		}
	})

	return readUntil(t, lines, "Press Ctrl-C to stop.")
}

// readUntil returns the lines that come before the given one. It fails the test if that line never comes.
func readUntil(t *testing.T, lines *bufio.Scanner, last string) []string {
	t.Helper()

	var printed []string
	for lines.Scan() {
		if lines.Text() == last {
			return printed
		}
		printed = append(printed, lines.Text())
	}

	t.Errorf("want the line %q, but the output ended without it:\n%s", last, strings.Join(printed, "\n"))
	return printed
}

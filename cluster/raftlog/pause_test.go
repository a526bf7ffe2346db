package raftlog

import (
	"bufio"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"
	"time"
)

const pauseEnv = "PIER_RAFTLOG_PAUSED"

// TestPauseIsNoHang stops a process for longer than HangLimit, as the migration of a machine does. It runs on
// the real clock, because a fake one would stop with the process.
func TestPauseIsNoHang(t *testing.T) {
	if os.Getenv(pauseEnv) != "" {
		writeWhilePaused(t)
		return
	}
	t.Parallel()
	cmd := exec.Command(os.Args[0], "-test.run=^TestPauseIsNoHang$")
	cmd.Env = append(os.Environ(), pauseEnv+"=1")
	cmd.Stderr = os.Stderr
	in, inErr := cmd.StdinPipe()
	out, outErr := cmd.StdoutPipe()
	if inErr != nil || outErr != nil {
		t.Fatal(inErr, outErr)
	}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	lines := bufio.NewScanner(out)
	if !lines.Scan() || lines.Text() != "writing" {
		t.Fatalf("%q, %v", lines.Text(), lines.Err())
	}
	if _, err := syscall.Wait4(cmd.Process.Pid, nil, syscall.WUNTRACED, nil); err != nil {
		t.Fatal(err)
	}
	<-time.After(4 * time.Second)
	if err := cmd.Process.Signal(syscall.SIGCONT); err != nil {
		t.Fatal(err)
	}
	for lines.Scan() && lines.Text() != "goes on" && !strings.HasPrefix(lines.Text(), "fatal") {
	}
	if lines.Text() != "goes on" {
		t.Errorf("after the pause: %q", lines.Text())
	}
	_ = in.Close()
	for lines.Scan() {
	}
	if err := cmd.Wait(); err != nil {
		t.Error(err)
	}
}

// writeWhilePaused begins a write that lasts until standard input ends, and says when the process went on after a
// pause.
func writeWhilePaused(t *testing.T) {
	s := open(t, 0, 0, func(err error) { fmt.Println("fatal", err) })
	s.cfg.HangLimit = 3 * time.Second
	last, tick := time.Now(), time.Tick(50*time.Millisecond) // before the pause
	go func() {
		for now := range tick {
			if now.Sub(last) > 2*time.Second {
				<-time.After(100 * time.Millisecond) // for a watchdog that counts the pause
				fmt.Println("goes on")
			}
			last = now
		}
	}()
	_ = s.watched("write", func() error {
		fmt.Println("writing")
		err := syscall.Kill(os.Getpid(), syscall.SIGSTOP) // itself, so that a busy machine can't come between
		_, _ = os.Stdin.Read(make([]byte, 1))
		return err
	})
}

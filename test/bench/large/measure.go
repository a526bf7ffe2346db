package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"pier/test/kit/process"
)

const applyMetric = "pier_raft_apply_seconds_total"

// watchMemory samples the anonymous memory of a process. The returned function stops that, and gives the peak in bytes.
func watchMemory(pid int) func() int64 {
	result := make(chan int64)

	go func() {
		ticks := time.Tick(20 * time.Millisecond)

		var peak int64
		for {
			current, _ := process.ProcBytes(pid, "status", "RssAnon") // A process that has exited uses no memory.
			peak = max(peak, current)

			select {
			case result <- peak:
				return
			case <-ticks:
			}
		}
	}()

	return func() int64 { return <-result }
}

func (t *trial) record(name string, values ...value) { t.report.add(t.column, name, values...) }

// measure records what a step costs a node. If the node is stopped, measure starts it, and the row includes the start.
func (t *trial) measure(name string, n *process.Node, do step) step {
	return func(ctx context.Context) error {
		if err := n.Start(); err != nil {
			return err
		}

		before, err := process.CPUTime(n.PID())
		if err != nil {
			return err
		}

		peakMemory := watchMemory(n.PID())
		began := time.Now()
		err = do(ctx)
		wall := time.Since(began)
		peak := peakMemory()
		if err != nil {
			return fmt.Errorf("%s: %w", name, err)
		}

		after, err := process.CPUTime(n.PID())
		if err != nil {
			return err
		}

		t.record(name, millis("node CPU", after-before), mebibytes("node memory", peak), millis("wall", wall))
		return nil
	}
}

// command records what a pier command costs, both in its own process and in the first node.
func (t *trial) command(name string, args ...string) step {
	return t.measure(name, t.node, t.commandAlone(name, args...))
}

// commandAlone records what a pier command costs in its own process.
func (t *trial) commandAlone(name string, args ...string) step {
	return func(ctx context.Context) error {
		var output strings.Builder
		cmd := exec.CommandContext(ctx, t.build.binary, append(args, "--data-dir", t.node.DataDir)...)
		cmd.Env = append(os.Environ(), "TMPDIR="+t.dir)
		cmd.Stdout = &output
		cmd.Stderr = &output
		if err := cmd.Start(); err != nil {
			return err
		}

		peakMemory := watchMemory(cmd.Process.Pid)
		err := cmd.Wait()
		peak := peakMemory()

		// The doctor is expected to complain about a nearly full disk.
		hasFindings := args[0] == "doctor" && cmd.ProcessState.ExitCode() == 3
		if err != nil && !hasFindings {
			tail := output.String()[max(0, output.Len()-1000):]
			return fmt.Errorf("pier %s: %w: %s", strings.Join(args, " "), err, tail)
		}

		cpu := cmd.ProcessState.UserTime() + cmd.ProcessState.SystemTime()
		t.record(name, millis("command CPU", cpu), mebibytes("command memory", peak))
		return nil
	}
}

// job is like command, but includes the background work that follows, and records the time in apply. The wall time
// includes the second that it takes to see that the node is idle.
func (t *trial) job(name string, args ...string) step {
	do := sequence(t.settle, t.measure(name, t.node, sequence(t.commandAlone(name, args...), t.settle)))

	return func(ctx context.Context) error {
		before, err := metric(ctx, t.node, applyMetric)
		if errors.Is(err, errNoMetric) {
			return do(ctx)
		}
		if err != nil {
			return err
		}

		if err := do(ctx); err != nil {
			return err
		}

		after, err := metric(ctx, t.node, applyMetric)
		if err != nil {
			return err
		}

		t.record(name, value{"in apply", "ms", (after - before) * 1000})
		return t.settle(ctx)
	}
}

// stored records the size of the state file and the number of blobs.
func (t *trial) stored(name string) step {
	return func(ctx context.Context) error {
		info, err := os.Stat(t.statePath())
		if err != nil {
			return err
		}

		blobs, err := metric(ctx, t.node, "pier_blobs")
		if err != nil {
			return err
		}

		t.record(name, mebibytes("state file", info.Size()), value{"blobs", "files", blobs})
		return nil
	}
}

// bytesRead records how much the first node has read from the disk since it was started.
func (t *trial) bytesRead(name string) step {
	return func(context.Context) error {
		read, err := process.ProcBytes(t.node.PID(), "io", "read_bytes")
		if err != nil {
			return err
		}

		t.record(name, mebibytes("read", read))
		return nil
	}
}

// evictState drops the state file and the Raft log from the page cache, so that the next start has to read every page
// that it needs.
func (t *trial) evictState(context.Context) error {
	if err := evict(t.statePath()); err != nil {
		return err
	}
	return evict(filepath.Join(t.node.DataDir, "raft.db"))
}

func evict(path string) error {
	file, err := os.Open(path)
	if err != nil {
		return err
	}
	defer func() { _ = file.Close() }()

	if err := file.Sync(); err != nil {
		return err
	}
	return unix.Fadvise(int(file.Fd()), 0, 0, unix.FADV_DONTNEED)
}

package process

import (
	"context"
	"fmt"
	"os"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"pier/internal/wait"
)

// CPUTime returns the CPU time that a process has used so far. It fails if the process doesn't exist.
func CPUTime(pid int) (time.Duration, error) {
	// This is how clock_getcpuclockid(3) computes the ID of a process's CPU clock.
	clock := int32(^pid<<3 | 2)

	var t unix.Timespec
	if err := unix.ClockGettime(clock, &t); err != nil {
		return 0, fmt.Errorf("read the CPU time of process %d, which may have exited: %w", pid, err)
	}
	return time.Duration(t.Nano()), nil
}

// WaitIdle waits until a process uses less than 5% of a core for one interval, and returns its total CPU time. It fails
// if the process exits or ctx ends first.
func WaitIdle(ctx context.Context, pid int, interval time.Duration) (time.Duration, error) {
	previous, err := CPUTime(pid)
	if err != nil {
		return 0, err
	}

	for {
		if err := wait.Sleep(ctx, interval); err != nil {
			return 0, err
		}

		current, err := CPUTime(pid)
		if err != nil {
			return 0, err
		}

		if current-previous < interval/20 {
			return current, nil
		}
		previous = current
	}
}

// ProcBytes returns a size in bytes from a file in /proc/PID, such as the field "RssAnon" of the file "status". It
// fails if the process or the field doesn't exist.
func ProcBytes(pid int, file, field string) (int64, error) {
	path := fmt.Sprintf("/proc/%d/%s", pid, file)
	content, err := os.ReadFile(path)
	if err != nil {
		return 0, err
	}

	for line := range strings.Lines(string(content)) {
		value, found := strings.CutPrefix(line, field+":")
		if !found {
			continue
		}

		var size int64
		_, err := fmt.Sscan(value, &size)
		if strings.Contains(value, "kB") {
			size <<= 10
		}
		return size, err
	}
	return 0, fmt.Errorf("%s has no field %s", path, field)
}

package datadir

import (
	"io"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"time"
)

// maxStarts is how many starts the lock file keeps.
const maxStarts = 10

// Run is the record of a running node. The lock file lists the node's starts since its last orderly stop. That list
// only serves the doctor, so it isn't synced, and errors are ignored.
type Run struct {
	// Restarts holds the times of the latest starts that have followed a crash, oldest first. It may include this one.
	Restarts []time.Time

	// file stays open, because another user could replace the path with a link while the node runs as root.
	file *os.File
}

// BeginRun records that the node is starting. The caller must have locked dir, and must close the result.
func BeginRun(dir string) Run {
	file, err := os.OpenFile(filepath.Join(dir, lockFile), os.O_RDWR|syscall.O_NOFOLLOW, 0)
	if err != nil {
		return Run{}
	}

	text, _ := io.ReadAll(io.LimitReader(file, 1<<10))
	starts := append(strings.Fields(string(text)), time.Now().UTC().Format(time.RFC3339))
	starts = starts[max(0, len(starts)-maxStarts):]

	_ = file.Truncate(0)
	_, _ = file.WriteAt([]byte(strings.Join(starts, "\n")), 0)

	run := Run{file: file}
	for _, start := range starts[1:] {
		if at, err := time.Parse(time.RFC3339, start); err == nil && !at.After(time.Now()) {
			run.Restarts = append(run.Restarts, at)
		}
	}
	return run
}

// MarkOrderly records that the node is stopping on purpose.
func (r Run) MarkOrderly() { _ = r.file.Truncate(0) }

// Close releases the record's file.
func (r Run) Close() { _ = r.file.Close() }

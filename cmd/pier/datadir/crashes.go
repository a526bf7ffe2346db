package datadir

import (
	"os"
	"path/filepath"
	"strings"
	"time"
)

// While a node runs, its lock file lists its starts since the last orderly stop. The list only serves the doctor, so it
// isn't synced, and errors are ignored.

// maxStarts is how many starts the lock file keeps.
const maxStarts = 10

// RecordStart notes that the node is starting. It returns the times of the latest starts that have followed a crash,
// oldest first, which may include this one. The caller must have locked dir.
func RecordStart(dir string) (restarts []time.Time) {
	path := filepath.Join(dir, lockFile)
	text, _ := os.ReadFile(path)

	starts := append(strings.Fields(string(text)), time.Now().UTC().Format(time.RFC3339))
	starts = starts[max(0, len(starts)-maxStarts):]
	_ = os.WriteFile(path, []byte(strings.Join(starts, "\n")), 0o600)

	for _, start := range starts[1:] {
		if at, err := time.Parse(time.RFC3339, start); err == nil && !at.After(time.Now()) {
			restarts = append(restarts, at)
		}
	}
	return restarts
}

// RecordStop notes that the node is stopping in an orderly way. The caller must have locked dir.
func RecordStop(dir string) {
	_ = os.Truncate(filepath.Join(dir, lockFile), 0)
}

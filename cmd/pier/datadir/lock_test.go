package datadir

import (
	"path/filepath"
	"strings"
	"testing"

	"pier/test/kit/stranger"
)

// Only one process can lock a directory. A child process that inherits the lock file doesn't keep it locked.
func TestLockIsExclusiveAndNotInherited(t *testing.T) {
	dir := t.TempDir()
	for range 2 {
		unlock, err := Lock(dir)
		if err != nil {
			t.Fatal(err)
		}
		if _, err := Lock(dir); err == nil || !strings.Contains(err.Error(), "another pier process") {
			t.Errorf("locking a locked directory = %v, want an error about another pier process", err)
		}
		stranger.Inherit(t, filepath.Join(dir, "lock"))
		if err := unlock(); err != nil {
			t.Fatal(err)
		}
	}
}

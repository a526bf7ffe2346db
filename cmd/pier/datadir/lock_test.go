package datadir

import (
	"path/filepath"
	"strings"
	"testing"

	"pier/test/kit/stranger"
)

// A directory has one user at a time. A child process that starts meanwhile doesn't keep it locked.
func TestLock(t *testing.T) {
	dir := t.TempDir()
	for range 2 {
		unlock, err := Lock(dir)
		if err != nil {
			t.Fatal(err)
		}
		if _, err := Lock(dir); err == nil || !strings.Contains(err.Error(), "another pier process") {
			t.Errorf("a second lock: %v", err)
		}
		stranger.Inherit(t, filepath.Join(dir, "lock"))
		if err := unlock(); err != nil {
			t.Fatal(err)
		}
	}
}

package backup

import (
	"testing"

	"pier/test/kit/stranger"
)

// A child process that starts during a backup doesn't keep the directory locked.
func TestChildProcessDoesNotKeepTheDirectoryLocked(t *testing.T) {
	d := directory(t.TempDir())
	for range 2 {
		_, unlock, err := d.lock(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		stranger.Inherit(t, d.at("lock"))
		if err := unlock(); err != nil {
			t.Fatal(err)
		}
	}
}

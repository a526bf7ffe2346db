package backup

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"runtime"
	"syscall"
	"testing"
)

// The error for a directory that the user can't write to names the user and the remedy.
func TestUnwritableDirectoryErrorNamesTheRemedy(t *testing.T) {
	empty, used := t.TempDir(), t.TempDir()
	if err := directory(used).claim(t.Context()); err != nil {
		t.Fatal(err)
	}

	for _, dir := range []string{empty, used} {
		if err := errors.Join(os.Chmod(filepath.Dir(dir), 0o755), os.Chmod(dir, 0o555)); err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = os.Chmod(dir, 0o700) })

		result := make(chan error)
		go func() {
			runtime.LockOSThread()      // Go discards the locked thread, and its user ID, when the goroutine ends.
			_ = syscall.Setfsuid(65532) // Drop root's file access. This has no effect for other users.
			_, _, err := directory(dir).lock(t.Context())
			result <- err
		}()

		want := fmt.Sprintf("the user with the ID %d needs to write to %s: .*`chown -R %[1]d ",
			os.Geteuid(), regexp.QuoteMeta(dir))
		if err := <-result; !errors.Is(err, fs.ErrPermission) || !regexp.MustCompile(want).MatchString(err.Error()) {
			t.Errorf("locking an unwritable directory = %v, want a permission error that matches %s", err, want)
		}
	}
}

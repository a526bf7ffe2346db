package setup

import (
	"os"
	"path/filepath"
	"syscall"
	"testing"
)

// The umask belongs to the whole process, so this test must not run in parallel with others.
func TestFilesArePublicDespiteAStrictUmask(t *testing.T) {
	root := t.TempDir()
	previous := syscall.Umask(0o077)
	defer syscall.Umask(previous)

	if err := writePublic(filepath.Join(root, "docker/certs.d/ca.crt"), nil); err != nil {
		t.Fatal(err)
	}

	modes := map[string]os.FileMode{"docker": 0o755, "docker/certs.d": 0o755, "docker/certs.d/ca.crt": 0o644}
	for name, want := range modes {
		info, err := os.Stat(filepath.Join(root, name))
		if err != nil {
			t.Fatal(err)
		}
		if got := info.Mode().Perm(); got != want {
			t.Errorf("the mode of %s = %v, want %v", name, got, want)
		}
	}
}

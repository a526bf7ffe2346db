package stranger

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"testing"
)

// Content is in every file that this package writes.
const Content = "a stranger's file"

// Files writes files below dir, with their folders.
func Files(t testing.TB, dir string, names ...string) {
	t.Helper()
	for _, name := range names {
		path := filepath.Join(dir, name)
		must(t, errors.Join(os.MkdirAll(filepath.Dir(path), 0o700), os.WriteFile(path, []byte(Content), 0o600)))
		watch(t, path)
	}
}

// Symlink makes path a symbolic link to a stranger's file. Pier may remove the link, but must not change the file.
func Symlink(t testing.TB, path string) {
	t.Helper()
	dir := t.TempDir()
	Files(t, dir, "target")
	must(t, os.Symlink(filepath.Join(dir, "target"), path))
}

// HardLink gives the file at path a second name, as `cp -al` does. It first writes the file if that is missing. Pier
// may remove path, but must not change the file.
func HardLink(t testing.TB, path string) {
	t.Helper()
	if _, err := os.Lstat(path); err != nil {
		must(t, os.WriteFile(path, []byte(Content), 0o600))
	}
	other := filepath.Join(t.TempDir(), "copy-of-"+filepath.Base(path))
	must(t, os.Link(path, other))
	watch(t, other)
}

// Links are the two kinds of links, by name.
func Links() map[string]func(t testing.TB, path string) {
	return map[string]func(testing.TB, string){"symbolic link": Symlink, "hard link": HardLink}
}

func watch(t testing.TB, path string) {
	t.Helper()
	want, err := os.ReadFile(path)
	must(t, err)
	t.Cleanup(func() {
		if got, err := os.ReadFile(path); err != nil || !bytes.Equal(got, want) {
			t.Errorf("a stranger's file was changed: %s has %d bytes, and had %d; %v", path, len(got), len(want), err)
		}
	})
}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

package stranger

import (
	"bytes"
	"os"
	"path/filepath"
	"testing"
)

// Content is the text of every file that this package writes.
const Content = "a stranger's file"

// Files creates the named files below dir, including their parent directories. The test fails if one of the files is
// missing or changed when the test ends.
func Files(t testing.TB, dir string, names ...string) {
	t.Helper()

	for _, name := range names {
		path := filepath.Join(dir, name)
		must(t, os.MkdirAll(filepath.Dir(path), 0o700))
		must(t, os.WriteFile(path, []byte(Content), 0o600))
		watch(t, path)
	}
}

// Symlink creates a symbolic link at path to a file in another directory. Pier may remove the link, but the test fails
// if the file changes.
func Symlink(t testing.TB, path string) {
	t.Helper()

	dir := t.TempDir()
	Files(t, dir, "target")
	must(t, os.Symlink(filepath.Join(dir, "target"), path))
}

// HardLink gives the file at path a second name in another directory, as `cp -al` does. It creates the file if it
// doesn't exist. Pier may remove path, but the test fails if the file's content changes.
func HardLink(t testing.TB, path string) {
	t.Helper()

	if _, err := os.Lstat(path); err != nil {
		must(t, os.WriteFile(path, []byte(Content), 0o600))
	}

	link := filepath.Join(t.TempDir(), "copy-of-"+filepath.Base(path))
	must(t, os.Link(path, link))
	watch(t, link)
}

// Links returns Symlink and HardLink under descriptive names, for tests that run once with each kind of link.
func Links() map[string]func(t testing.TB, path string) {
	return map[string]func(testing.TB, string){"symbolic link": Symlink, "hard link": HardLink}
}

// watch checks at the end of the test that the file still has its current content.
func watch(t testing.TB, path string) {
	t.Helper()

	want, err := os.ReadFile(path)
	must(t, err)

	t.Cleanup(func() {
		got, err := os.ReadFile(path)
		if err != nil || !bytes.Equal(got, want) {
			t.Errorf("a file that Pier doesn't own has changed: %s has %d bytes, had %d (%v)", path, len(got), len(want), err)
		}
	})
}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

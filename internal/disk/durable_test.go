package disk

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"testing"

	"pier/test/kit/stranger"
)

// writeText returns a function that writes s to a file, and then returns result.
func writeText(s string, result error) func(*os.File) error {
	return func(f *os.File) error {
		_, err := f.WriteString(s)
		return errors.Join(err, result)
	}
}

func TestFilesAreReplacedAtomically(t *testing.T) {
	for _, write := range []func(string, func(*os.File) error) error{WriteFile, WriteSharedFile} {
		dir, broken := t.TempDir(), errors.New("broken")
		path := filepath.Join(dir, "file")
		if err := errors.Join(write(path, writeText("older", nil)), write(path, writeText("old", nil))); err != nil {
			t.Fatal(err)
		}

		if err := write(path, writeText("new", broken)); !errors.Is(err, broken) {
			t.Errorf("writing with a callback that fails = %v, want the callback's error", err)
		}

		if got, err := os.ReadFile(path); err != nil || string(got) != "old" {
			t.Errorf("the content after a failed write = %q, %v, want \"old\"", got, err)
		}
		if info, err := os.Stat(path); err != nil || info.Mode() != 0o600 {
			t.Errorf("the file's info = %v, %v, want mode 0600", info, err)
		}
		if entries, err := os.ReadDir(dir); err != nil || len(entries) != 1 {
			t.Errorf("the directory's entries = %v, %v, want the file and no temporary files", entries, err)
		}
	}
}

func TestWritesDoNotChangeTheTargetsOfLinks(t *testing.T) {
	for kind, link := range stranger.Links() {
		for name, do := range map[string]func(path string) error{
			"WriteFile":       func(path string) error { return WriteFile(path, writeText("new", nil)) },
			"WriteSharedFile": func(path string) error { return WriteSharedFile(path, writeText("new", nil)) },
			"Free":            Free,
			"Create": func(path string) error {
				f, err := Create(path)
				return errors.Join(err, writeText("new", nil)(f), f.Close())
			},
		} {
			t.Run(kind+"/"+name, func(t *testing.T) {
				path := filepath.Join(t.TempDir(), "file")
				link(t, path)
				link(t, path+TempSuffix)

				if err := do(path); err != nil {
					t.Error(err)
				}
				if got, _ := os.ReadFile(path); string(got) == stranger.Content {
					t.Error("the path still leads to the link's target, want the link replaced or removed")
				}
			})
		}
	}
}

func TestSharedDirectoryKeepsOtherFiles(t *testing.T) {
	dir := t.TempDir()
	stranger.Files(t, dir, "file"+TempSuffix)
	if err := WriteSharedFile(filepath.Join(dir, "file"), writeText("new", nil)); err != nil {
		t.Error(err)
	}
}

func TestRenameNewDoesNotOverwrite(t *testing.T) {
	dir := t.TempDir()
	for _, c := range []struct {
		name string
		make func(path string) error
	}{
		{"file", func(path string) error { return os.WriteFile(path, nil, 0o600) }},
		{"without a link", func(path string) error { return os.Mkdir(path, 0o700) }}, // Directories can't be hard-linked.
	} {
		from, to := filepath.Join(dir, "from"), filepath.Join(dir, c.name)
		if err := errors.Join(c.make(from), RenameNew(from, to), c.make(from)); err != nil {
			t.Errorf("%s: renaming to an unused name failed: %v", c.name, err)
		}
		if err := RenameNew(from, to); !errors.Is(err, fs.ErrExist) {
			t.Errorf("%s: renaming to an existing name = %v, want ErrExist", c.name, err)
		}
		_ = os.Remove(from)
	}
}

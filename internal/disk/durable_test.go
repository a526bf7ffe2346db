package disk

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"testing"

	"pier/test/kit/stranger"
)

func text(s string, result error) func(*os.File) error {
	return func(f *os.File) error {
		_, err := f.WriteString(s)
		return errors.Join(err, result)
	}
}

func TestFilesAreReplacedAsAWhole(t *testing.T) {
	for _, write := range []func(string, func(*os.File) error) error{WriteFile, WriteSharedFile} {
		dir, broken := t.TempDir(), errors.New("broken")
		path := filepath.Join(dir, "file")
		if err := errors.Join(write(path, text("older", nil)), write(path, text("old", nil))); err != nil {
			t.Fatal(err)
		}

		if err := write(path, text("new", broken)); !errors.Is(err, broken) {
			t.Errorf("%v, want the error of fill", err)
		}

		if got, err := os.ReadFile(path); err != nil || string(got) != "old" {
			t.Errorf("the file has %q, %v", got, err)
		}
		if info, err := os.Stat(path); err != nil || info.Mode() != 0o600 {
			t.Errorf("the file is %v, %v", info, err)
		}
		if entries, err := os.ReadDir(dir); err != nil || len(entries) != 1 {
			t.Errorf("the directory has %v, %v", entries, err)
		}
	}
}

func TestLinkedFilesStay(t *testing.T) {
	for kind, link := range stranger.Links() {
		for name, do := range map[string]func(path string) error{
			"WriteFile":       func(path string) error { return WriteFile(path, text("new", nil)) },
			"WriteSharedFile": func(path string) error { return WriteSharedFile(path, text("new", nil)) },
			"Free":            Free,
			"Create": func(path string) error {
				f, err := Create(path)
				return errors.Join(err, text("new", nil)(f), f.Close())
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
					t.Error("the link is still there")
				}
			})
		}
	}
}

func TestSharedDirectoryKeepsOtherFiles(t *testing.T) {
	dir := t.TempDir()
	stranger.Files(t, dir, "file"+TempSuffix)
	if err := WriteSharedFile(filepath.Join(dir, "file"), text("new", nil)); err != nil {
		t.Error(err)
	}
}

func TestRenameNew(t *testing.T) {
	dir := t.TempDir()
	for _, c := range []struct {
		name string
		make func(path string) error
	}{
		{"file", func(path string) error { return os.WriteFile(path, nil, 0o600) }},
		{"without a link", func(path string) error { return os.Mkdir(path, 0o700) }}, // no system links a folder
	} {
		from, to := filepath.Join(dir, "from"), filepath.Join(dir, c.name)
		if err := errors.Join(c.make(from), RenameNew(from, to), c.make(from)); err != nil {
			t.Errorf("%s: %v", c.name, err)
		}
		if err := RenameNew(from, to); !errors.Is(err, fs.ErrExist) {
			t.Errorf("%s, to a name that exists: %v", c.name, err)
		}
		_ = os.Remove(from)
	}
}

package apply

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"testing"

	"pier/internal/disk"
)

func TestYAMLFileNamesOnlyFilesThatBelongToIt(t *testing.T) {
	t.Chdir(t.TempDir())

	for _, name := range []string{
		"home/key", "run/secret", "repo/secrets/a", "repo/.git/config", "repo/..data/b",
		"repo/data/cluster.secret", "repo/data/" + string(disk.DataMark),
	} {
		if err := errors.Join(os.MkdirAll(filepath.Dir(name), 0o700), os.WriteFile(name, []byte("x"), 0o600)); err != nil {
			t.Fatal(err)
		}
	}
	for link, target := range map[string]string{"out": "../home/key", "git": ".git/config", "b": "..data/b"} {
		if err := os.Symlink(target, "repo/"+link); err != nil {
			t.Fatal(err)
		}
	}

	absolute := func(name string) string { return filepath.Join(os.Getenv("PWD"), name) }
	options := Options{Dir: "repo", SecretDirs: []string{"run", "missing"}}

	for path, want := range map[string]bool{
		"secrets/a": true, "b": true, absolute("repo/secrets/a"): true, "../run/secret": true, absolute("run/secret"): true,
		"../home/key": false, absolute("home/key"): false, "out": false, ".git/config": false, "git": false,
		"data/cluster.secret": false,
	} {
		if _, err := SecretFile(path).line(options.locateSecret); (err == nil) != want || errors.Is(err, fs.ErrNotExist) {
			t.Errorf("reading %s = %v, want success: %t", path, err, want)
		}
	}

	if _, err := SecretFile("secrets/none").line(options.locateSecret); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("reading a missing file = %v, want fs.ErrNotExist", err)
	}
}

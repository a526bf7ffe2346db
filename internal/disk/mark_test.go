package disk

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sync/errgroup"

	"pier/test/kit/stranger"
)

func TestClaimRefusesDirectoriesWithForeignFiles(t *testing.T) {
	for name, c := range map[string]struct {
		files   []string
		refused string // the file that the error names
	}{
		"empty":                 {},
		"a new volume":          {files: []string{"lost+found/#12", ".snapshot/daily/a", "@eaDir/a", ".bashrc"}},
		"allowed files":         {files: []string{"a.key", "x[1/a"}},
		"another of Pier's":     {files: []string{"saved/" + string(BackupMark), "saved/lock"}},
		"marked":                {files: []string{string(DataMark), "notes.txt"}},
		"a file":                {files: []string{"notes.txt"}, refused: "notes.txt"},
		"a file in a folder":    {files: []string{"images/holidays/1.jpg"}, refused: "images/holidays/1.jpg"},
		"allowed only on top":   {files: []string{"keys/a.key"}, refused: "keys/a.key"},
		"marked for other uses": {files: []string{string(BackupMark), "lock"}, refused: string(BackupMark)},
	} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			stranger.Files(t, dir, c.files...)
			if err := os.MkdirAll(filepath.Join(dir, "empty", "folder"), 0o700); err != nil {
				t.Fatal(err)
			}

			err := Claim(dir, DataMark, "*.key", "x[1")
			if c.refused == "" {
				if err != nil || !DataMark.IsIn(dir) {
					t.Errorf("Claim = %v or wrote no marker file, want success and a marked directory", err)
				}
				return
			}

			if foreign, ok := errors.AsType[*ForeignError](err); !ok || foreign.File != c.refused || DataMark.IsIn(dir) {
				t.Fatalf("Claim = %v, want an error about %s and no marker file", err, c.refused)
			}
			if !strings.Contains(err.Error(), dir) || !strings.Contains(err.Error(), "; choose ") {
				t.Errorf("Claim = %v, want an error that names the directory and advises choosing another", err)
			}
		})
	}
}

// When several processes claim a directory at once, none mistakes the files of another for foreign files.
func TestConcurrentClaimsSucceed(t *testing.T) {
	for range 20 {
		dir := filepath.Join(t.TempDir(), "a", "b")
		var group errgroup.Group
		for i := range 8 {
			group.Go(func() error {
				return errors.Join(Claim(dir, BackupMark), os.WriteFile(filepath.Join(dir, fmt.Sprint(i)), nil, 0o600))
			})
		}
		if err := group.Wait(); err != nil {
			t.Fatal(err)
		}
	}
}

package scan

import (
	"errors"
	"os"
	"path/filepath"

	"pier/internal/disk"
)

const (
	workDirPattern = "pier-scan-*"
	// workDirMark is the file that tells a scan's directory from others with a similar name.
	workDirMark = "pier-scan.mark"
)

// workDir is the temporary directory of one scan. It stays locked while it is in use.
type workDir struct{ *os.File }

func newWorkDir() (workDir, error) {
	name, err := os.MkdirTemp("", workDirPattern)
	if err != nil {
		return workDir{}, err
	}

	file, err := os.Open(name)
	if err != nil {
		return workDir{}, errors.Join(err, os.Remove(name))
	}

	// Without the mark, the directory is still usable. It just isn't cleaned up after a crash.
	if err := disk.Lock(file); err == nil {
		_ = os.WriteFile(filepath.Join(name, workDirMark), nil, 0o600)
	}
	return workDir{file}, nil
}

func (d workDir) remove(warn func(string)) {
	if err := errors.Join(os.RemoveAll(d.Name()), d.Close()); err != nil {
		warn("remove the scan's temporary files: " + err.Error())
	}
}

// removeAbandonedDirs removes the directories of scans that were killed, as far as it can. Each may hold gigabytes.
func removeAbandonedDirs() {
	marks, _ := filepath.Glob(filepath.Join(os.TempDir(), workDirPattern, workDirMark))

	for _, mark := range marks {
		file, err := os.Open(filepath.Dir(mark))
		if err != nil {
			continue
		}

		if err := disk.Lock(file); err == nil {
			_ = os.RemoveAll(file.Name())
		}
		_ = file.Close()
	}
}

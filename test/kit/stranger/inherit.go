package stranger

import (
	"os"
	"strconv"
	"syscall"
	"testing"
)

// Inherit duplicates this process's file descriptors for the file at path, just as starting a child process would. The
// duplicates stay open until the test ends. Inherit fails the test if the file isn't open.
func Inherit(t testing.TB, path string) {
	t.Helper()

	var file syscall.Stat_t
	must(t, syscall.Stat(path, &file))

	dir, err := os.Open("/dev/fd")
	must(t, err)
	defer func() { _ = dir.Close() }()
	names, err := dir.Readdirnames(0)
	must(t, err)

	found := false
	for _, name := range names {
		fd, err := strconv.Atoi(name)
		if err != nil || !refersTo(fd, &file) {
			continue
		}

		duplicate, err := syscall.Dup(fd)
		must(t, err)
		t.Cleanup(func() { _ = syscall.Close(duplicate) })
		found = true
	}

	if !found {
		t.Fatalf("%s is not open", path)
	}
}

func refersTo(fd int, file *syscall.Stat_t) bool {
	var stat syscall.Stat_t
	if err := syscall.Fstat(fd, &stat); err != nil {
		return false
	}
	return stat.Dev == file.Dev && stat.Ino == file.Ino
}

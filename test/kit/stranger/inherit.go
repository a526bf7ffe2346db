package stranger

import (
	"os"
	"strconv"
	"syscall"
	"testing"
)

// Inherit copies this process's descriptors of the file at path, as a child process does when it starts. The copies
// stay open until the test ends. Inherit fails the test if the file isn't open.
func Inherit(t testing.TB, path string) {
	t.Helper()
	var want syscall.Stat_t
	must(t, syscall.Stat(path, &want))
	dir, err := os.Open("/dev/fd")
	must(t, err)
	defer func() { _ = dir.Close() }()
	names, err := dir.Readdirnames(0)
	must(t, err)
	found := false
	for _, name := range names {
		var got syscall.Stat_t
		fd, err := strconv.Atoi(name)
		if err != nil || syscall.Fstat(fd, &got) != nil || got.Dev != want.Dev || got.Ino != want.Ino {
			continue
		}
		copied, err := syscall.Dup(fd)
		must(t, err)
		t.Cleanup(func() { _ = syscall.Close(copied) })
		found = true
	}
	if !found {
		t.Fatalf("%s is not open", path)
	}
}

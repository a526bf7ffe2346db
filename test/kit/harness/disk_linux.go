//go:build disks

package harness

import (
	"fmt"
	"os"
	"syscall"
	"testing"

	"pier/cmd/pier/config"
)

// SmallDisk mounts a file system of the given size at dir until the test ends. The test fails if it doesn't run as
// root.
func SmallDisk(t testing.TB, dir string, bytes int64) {
	t.Helper()
	if err := os.MkdirAll(dir, 0o700); err != nil {
		t.Fatal(err)
	}
	if err := syscall.Mount("tmpfs", dir, "tmpfs", 0, fmt.Sprintf("size=%d", bytes)); err != nil {
		t.Fatalf("mount a small disk (run the tests as root): %v", err)
	}
	t.Cleanup(func() {
		if err := syscall.Unmount(dir, syscall.MNT_DETACH); err != nil {
			t.Error(err)
		}
	})
}

// StartOnDisks is like StartWith, but each node has its own file system of the given size in bytes, and keeps
// reserve bytes of it free.
func StartOnDisks(t testing.TB, n int, bytes, reserve int64, opts Options) *Cluster {
	t.Helper()
	configure := opts.Configure
	opts.Configure = func(x *Node, cfg *config.Config) {
		if cfg.DiskReserve.Bytes = reserve; configure != nil {
			configure(x, cfg)
		}
	}
	c := newCluster(t, n, opts)
	for _, x := range c.Nodes {
		SmallDisk(t, x.Dir, bytes)
	}
	return c.start()
}

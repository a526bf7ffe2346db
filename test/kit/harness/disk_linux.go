//go:build e2e

package harness

import (
	"fmt"
	"os"
	"syscall"
	"testing"

	"pier/cmd/pier/config"
)

// SmallDisk mounts a tmpfs of the given size in bytes at dir until the test ends. The test must run as root.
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

// StartOnDisks is like StartWith, but gives each node its own file system of the given size in bytes. Each node is
// configured to keep reserve bytes free.
func StartOnDisks(t testing.TB, n int, bytes, reserve int64, opts Options) *Cluster {
	t.Helper()

	configure := opts.Configure
	opts.Configure = func(x *Node, cfg *config.Config) {
		cfg.DiskReserve.Bytes = reserve
		if configure != nil {
			configure(x, cfg)
		}
	}

	c := newCluster(t, n, opts)
	for _, x := range c.Nodes {
		SmallDisk(t, x.Dir, bytes)
		x.Disk.spareSize = 0 // Writes can fail here, so the spare file gets its real size.
	}
	return c.start()
}

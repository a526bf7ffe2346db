//go:build e2e

package disks

import (
	"errors"
	"io/fs"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"

	"pier/api/backup"
	"pier/cmd/pier/config"
	"pier/cmd/pier/datadir"
	"pier/cmd/pier/repair"
	"pier/internal/disk"
	"pier/test/kit/bubble"
	"pier/test/kit/harness"
)

// Pushes can't work if blobs/ is a separate mount, and the node reports that before any client tries to push.
func TestSeparateMountOnBlobsIsReported(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := harness.Start(t, 1)
		x := c.Nodes[0]
		x.Stop()
		blobs := filepath.Join(x.Dir, "blobs")
		c.Must(syscall.Mount("tmpfs", blobs, "tmpfs", 0, ""))
		defer func() { _ = syscall.Unmount(blobs, syscall.MNT_DETACH) }()
		x.Start()
		time.Sleep(10 * time.Second)
		harness.WantFault(c, x, "cross-device")
		c.Must(syscall.Unmount(blobs, syscall.MNT_DETACH))
		c.WaitReady()
	})
}

// The blob directory is on its own disk, which is larger than that of the data directory. The node notices when that
// disk is full or read-only.
func TestBlobDiskThatIsFullOrReadOnlyIsReported(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		large := t.TempDir()
		harness.SmallDisk(t, large, 256<<20)
		c := harness.StartOnDisks(t, 1, 48<<20, 100<<20, harness.Options{
			Configure: func(_ *harness.Node, cfg *config.Config) { cfg.BlobDir = large },
		})
		x, img := c.Nodes[0], harness.NewImage("team/app", "1", 80<<20)
		c.Must(x.Push(img))
		err := x.Push(harness.NewImage("team/app", "2", 80<<20))
		if err == nil || !strings.Contains(err.Error(), "doesn't fit") {
			t.Errorf("push that would use the disk reserve: error = %v, want it to say that the layer doesn't fit", err)
		}
		c.Must(x.Pull(img))

		// Use a bind mount, because the original mount has files open for writing and can't become read-only.
		c.Must(syscall.Mount(large, large, "", syscall.MS_BIND, ""))
		defer func() { c.Must(syscall.Unmount(large, syscall.MNT_DETACH)) }()
		c.Must(syscall.Mount("", large, "", syscall.MS_REMOUNT|syscall.MS_BIND|syscall.MS_RDONLY, ""))
		time.Sleep(time.Minute)
		body, _, err := x.Want(http.StatusServiceUnavailable, "GET", "/readyz?for=push", nil)
		if err != nil || !strings.Contains(string(body), large) || !strings.Contains(string(body), "read-only") {
			t.Errorf("/readyz = %s, %v, want a 503 that names the blob directory as read-only", body, err)
		}
		c.Must(x.Pull(img))
	})
}

// When root runs commands in the directories of the service's user, all new files belong to that user.
func TestCommandsAsRootKeepFileOwnership(t *testing.T) {
	bubble.Serial(t, func(t *testing.T) {
		const user = 65534
		c, _ := harness.StartWithImage(t, 1)
		x, backups := c.Nodes[0], t.TempDir()
		x.Stop()
		c.Must(filepath.WalkDir(x.Dir, func(path string, _ fs.DirEntry, _ error) error { return os.Chown(path, user, user) }))
		c.Must(os.Chown(backups, user, user))
		key := filepath.Join(x.Dir, "root.key")
		c.Must(os.WriteFile(key, nil, 0o600))

		_, err := repair.Recover(x.Dir, repair.Accept{})
		c.Must(err)
		x.Start()
		c.WaitReady()
		c.Must(x.Push(harness.NewImage("team/app", "2", 1000)))
		target, err := backup.Open(filepath.Join(backups, "new"), backup.Options{})
		c.Must(err)
		_, err = target.Run(t.Context(), x.Control(), func(done, total int64) {})
		c.Must(err)
		x.Stop()
		for _, dir := range []string{x.Dir, backups} {
			c.Must(filepath.Walk(dir, func(path string, info fs.FileInfo, err error) error {
				if err == nil && (info.Sys().(*syscall.Stat_t).Uid == 0) != (path == key) {
					t.Errorf("%s has the wrong owner, want root to own only %s", path, key)
				}
				return err
			}))
		}
		x.Start()
		c.WaitReady()
	})
}

// The service's user has put a link into its data directory, which leads into a directory of root.
func TestCommandsAsRootWriteThroughNoLink(t *testing.T) {
	const user = 65534

	restore := func(dir string) error {
		return repair.Restore(dir, "", func(state string, _ func(digest.Digest) string) error {
			return os.WriteFile(state, nil, 0o600)
		})
	}
	lockStopped := func(dir string) error {
		unlock, err := datadir.LockStopped(dir)
		if err != nil {
			return err
		}
		return unlock()
	}

	// This link appears too late for any check.
	linkLater := func(dir string) error {
		unlock, err := datadir.LockStopped(dir)
		if err != nil {
			t.Fatal(err)
		}
		defer func() { _ = unlock() }()

		if err := os.Symlink(filepath.Join(dir, "..", "etc", "file"), filepath.Join(dir, "late")); err != nil {
			t.Fatal(err)
		}
		return os.WriteFile(filepath.Join(dir, "late"), nil, 0o600)
	}

	for _, test := range []struct {
		link string
		run  func(dir string) error
		// parentMode decides whether the user can reach its directory.
		parentMode fs.FileMode
	}{
		{"lock", lockStopped, 0o755},
		{"lock", lockStopped, 0o700},
		{"raft.db-journal", repair.Rejoin, 0o700},
		{"unused", linkLater, 0o755},
		{datadir.StateFile + ".restored", restore, 0o755},
	} {
		parent := t.TempDir()
		dir, etc := filepath.Join(parent, "data"), filepath.Join(parent, "etc")
		link := filepath.Join(dir, test.link)

		unlock, err := datadir.Open(dir, "")
		if err != nil {
			t.Fatal(err)
		}

		err = errors.Join(unlock(), os.Mkdir(etc, 0o755), os.RemoveAll(link), os.Symlink(filepath.Join(etc, "file"), link),
			os.Chmod(filepath.Dir(parent), 0o755), os.Chmod(parent, test.parentMode),
			filepath.WalkDir(dir, func(path string, _ fs.DirEntry, _ error) error { return os.Lchown(path, user, user) }))
		if err != nil {
			t.Fatal(err)
		}

		err = test.run(dir)
		if created, _ := os.ReadDir(etc); err == nil || len(created) > 0 || os.Geteuid() != 0 {
			t.Errorf("with the link %s, the command = %v, created %v, and ended as %d; want an error, no file, and root",
				test.link, err, created, os.Geteuid())
		}
	}
}

// The owner of a directory can't gain ownership of root's files by changing links or names while root's command runs.
func TestUserCannotTakeOverFilesOfRoot(t *testing.T) {
	mine, roots, link := t.TempDir(), t.TempDir(), filepath.Join(t.TempDir(), "link")
	secret, old := filepath.Join(roots, "secret"), filepath.Join(mine, "old")
	err := errors.Join(os.Chown(mine, 65534, 65534), os.Symlink(mine, link), os.WriteFile(secret, nil, 0o600),
		os.WriteFile(old, nil, 0o600))
	finish := disk.KeepOwner(link)
	err = errors.Join(err, os.Remove(link), os.Symlink(roots, link), os.Link(secret, filepath.Join(mine, "second-name")),
		os.Rename(old, old+"-renamed"), os.WriteFile(filepath.Join(mine, "new"), nil, 0o600), finish())
	if err != nil {
		t.Fatal(err)
	}
	for path, want := range map[string]int{roots: 0, secret: 0, old + "-renamed": 0, filepath.Join(mine, "new"): 65534} {
		if got := disk.Owner(path); got != want {
			t.Errorf("owner of %s = %d, want %d", path, got, want)
		}
	}
}

// A node that runs as root in another user's directory leaves hard links of its own behind if it is killed.
func TestRootAcceptsOnlyHardLinksThatStayInsideTheDirectory(t *testing.T) {
	for _, test := range []struct {
		names      []string // the names of one file of root's
		isAccepted bool
	}{
		{[]string{"data/blobs/a", "data/blobs/b"}, true},
		{[]string{"secret", "data/blobs/a"}, false},
		{[]string{"secret", "data/blobs/a", "data/blobs/b"}, false},
		{[]string{"data/pier.yaml", "data/blobs/a"}, false},
	} {
		parent := t.TempDir()
		dir, first := filepath.Join(parent, "data"), filepath.Join(parent, test.names[0])

		unlock, err := datadir.Open(dir, "")
		if err != nil {
			t.Fatal(err)
		}

		err = errors.Join(unlock(), os.Chown(dir, 65534, 65534), os.MkdirAll(filepath.Join(dir, "blobs"), 0o700),
			os.WriteFile(first, nil, 0o600))
		for _, name := range test.names[1:] {
			err = errors.Join(err, os.Link(first, filepath.Join(parent, name)))
		}
		if err != nil {
			t.Fatal(err)
		}

		unlock, err = datadir.Open(dir, "", "pier.yaml")
		if err == nil {
			err = unlock()
		}

		isRefused := err != nil && strings.Contains(err.Error(), "root doesn't follow the link")
		if isRefused == test.isAccepted || (err != nil && !isRefused) {
			t.Errorf("opening the directory with the links %v = %v, want success: %t", test.names, err, test.isAccepted)
		}
	}
}

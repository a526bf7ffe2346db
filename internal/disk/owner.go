package disk

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"
	"time"
)

// KeepOwner lets a command that runs as root work in another user's directory, such as the service's data directory,
// without leaving behind files that the user can't open. Call KeepOwner before the work, and call finish exactly once
// afterwards. finish hands the files that root has created to the directory's owner, and returns an error if that
// fails.
//
// If dir doesn't exist, KeepOwner creates it for the owner of the parent directory. KeepOwner does nothing if the
// process doesn't run as root, or if root owns the directory.
//
// The user must not be able to take over any other root-owned file this way. KeepOwner therefore keeps the directory
// open, in case its path is redirected, and finish skips files that are old or have a second hard link.
func KeepOwner(dir string) (finish func() error) {
	createForParentOwner(dir)

	root, owner := openForOwner(dir)
	if root == nil {
		return func() error { return nil }
	}

	// The margin of an hour allows for a file server whose clock differs from this machine's.
	cutoff := time.Now().Add(-time.Hour)

	// Errors can be ignored here, because finish walks the same tree and reports them.
	existingInodes := make(map[uint64]bool)
	_ = walkRootFiles(root, func(_ string, info fs.FileInfo) error {
		existingInodes[uint64(statOf(info).Ino)] = true
		return nil
	})

	handOver := func(name string, info fs.FileInfo) error {
		stat := statOf(info)
		isOld := existingInodes[uint64(stat.Ino)] || info.ModTime().Before(cutoff)
		isHardLinked := stat.Nlink > 1 && !info.IsDir()
		if isOld || isHardLinked {
			return nil
		}

		return root.Lchown(name, int(owner.Uid), int(owner.Gid))
	}

	return func() error {
		defer func() { _ = root.Close() }()

		if err := walkRootFiles(root, handOver); err != nil {
			return fmt.Errorf("change the owner of the new files in %s: %w", dir, err)
		}
		return nil
	}
}

// HandOver gives the root-owned files that isLeftover selects to the owner of dir. A command that was killed has left
// them behind, and KeepOwner takes them for someone else's. The owner controls the names, so isLeftover must not rely
// on those alone. HandOver does nothing in the same cases as KeepOwner, and fails if an owner can't be changed.
func HandOver(dir string, isLeftover func(name string, info fs.FileInfo, content io.Reader) bool) error {
	root, owner := openForOwner(dir)
	if root == nil {
		return nil
	}
	defer func() { _ = root.Close() }()

	return walkRootFiles(root, func(name string, info fs.FileInfo) error {
		if isPlainFile := info.Mode().IsRegular() && statOf(info).Nlink == 1; !isPlainFile && !info.IsDir() {
			return nil
		}

		f, err := root.Open(name)
		if err != nil {
			return err
		}
		defer func() { _ = f.Close() }()

		opened, err := f.Stat()
		if err != nil || !os.SameFile(info, opened) || !isLeftover(name, info, f) {
			return err
		}
		return f.Chown(int(owner.Uid), int(owner.Gid))
	})
}

// createForParentOwner creates dir with the same owner as its parent. It does nothing if dir exists, if the process
// doesn't run as root, or if root owns the parent.
func createForParentOwner(dir string) {
	parent, owner := openForOwner(filepath.Dir(filepath.Clean(dir)))
	if parent == nil {
		return
	}
	defer func() { _ = parent.Close() }()

	name := filepath.Base(dir)
	if err := parent.Mkdir(name, 0o700); err != nil {
		return
	}

	// If the owner can't be changed, the directory simply remains root's.
	_ = parent.Lchown(name, int(owner.Uid), int(owner.Gid))
}

// openForOwner opens a directory and looks up its owner, provided that this process runs as root and the directory
// belongs to another user. Otherwise both results are nil.
func openForOwner(dir string) (*os.Root, *syscall.Stat_t) {
	if os.Geteuid() != 0 {
		return nil, nil
	}

	root, err := os.OpenRoot(dir)
	if err != nil {
		return nil, nil
	}

	info, err := root.Stat(".")
	if err != nil || statOf(info).Uid == 0 {
		_ = root.Close()
		return nil, nil
	}

	return root, statOf(info)
}

func statOf(info fs.FileInfo) *syscall.Stat_t { return info.Sys().(*syscall.Stat_t) }

// Owner returns the user ID of a file's owner, or -1 if the file is missing or inaccessible. It doesn't follow a
// symbolic link.
func Owner(path string) int {
	info, err := os.Lstat(path)
	if err != nil {
		return -1
	}
	return int(statOf(info).Uid)
}

// walkRootFiles calls fn for each root-owned file and directory in a tree. It skips files that are removed during the
// walk.
func walkRootFiles(tree *os.Root, fn func(name string, info fs.FileInfo) error) error {
	return fs.WalkDir(tree.FS(), ".", func(name string, entry fs.DirEntry, err error) error {
		if err != nil {
			return ignoreNotExist(err)
		}

		info, err := entry.Info()
		if err != nil {
			return ignoreNotExist(err)
		}
		if statOf(info).Uid != 0 {
			return nil
		}

		return ignoreNotExist(fn(name, info))
	})
}

func ignoreNotExist(err error) error {
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return err
}

// CopyMode gives f the permissions and, if possible, the owner of the file at path, which f is going to replace. It
// does nothing if that file doesn't exist, and fails if the permissions can't be read or set.
func CopyMode(f *os.File, path string) error {
	info, err := os.Stat(path)
	if err != nil {
		return ignoreNotExist(err)
	}

	stat := statOf(info)
	_ = f.Chown(int(stat.Uid), int(stat.Gid)) // This may fail, because only root can change a file's owner.

	return f.Chmod(info.Mode().Perm())
}

// CreatePublicDir creates a directory and its missing parents so that every user can enter them, whatever the umask is.
// It leaves existing directories as they are, and fails if a directory can't be created.
func CreatePublicDir(dir string) error {
	if _, err := os.Stat(dir); !errors.Is(err, os.ErrNotExist) {
		return err
	}

	if err := CreatePublicDir(filepath.Dir(dir)); err != nil {
		return err
	}
	if err := os.Mkdir(dir, 0o755); err != nil {
		return err
	}

	return os.Chmod(dir, 0o755)
}

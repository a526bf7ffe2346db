package disk

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"
	"time"
)

// KeepOwner prepares a command of root for a directory of another user, such as that of the service. The function that
// it returns gives that user the files that root has made there meanwhile, and must be called once. If the directory
// doesn't exist, KeepOwner makes it for the owner of its parent. For other users, and in a directory of root, it does
// nothing.
//
// The user must not gain other files of root. So the directory stays open, in case its path is made to lead elsewhere,
// and files that are old or have a second name are left alone.
func KeepOwner(dir string) (finish func() error) {
	if parent, owner := openForOwner(filepath.Dir(filepath.Clean(dir))); parent != nil {
		if name := filepath.Base(dir); parent.Mkdir(name, 0o700) == nil {
			_ = parent.Lchown(name, int(owner.Uid), int(owner.Gid)) // else it is a directory of root
		}
		_ = parent.Close()
	}
	root, owner := openForOwner(dir)
	if root == nil {
		return func() error { return nil }
	}
	old, began := make(map[uint64]bool), time.Now().Add(-time.Hour)  // a file server has its own clock
	_ = walkRootFiles(root, func(_ string, info fs.FileInfo) error { // finish reports errors
		old[uint64(statOf(info).Ino)] = true
		return nil
	})
	return func() error {
		defer func() { _ = root.Close() }()
		err := walkRootFiles(root, func(name string, info fs.FileInfo) error {
			if st := statOf(info); old[uint64(st.Ino)] || info.ModTime().Before(began) || st.Nlink > 1 && !info.IsDir() {
				return nil
			}
			return root.Lchown(name, int(owner.Uid), int(owner.Gid))
		})
		if err != nil {
			return fmt.Errorf("give the new files in %s to its owner: %w", dir, err)
		}
		return nil
	}
}

// openForOwner opens a directory if this process runs as root and the directory belongs to another user.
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

// Owner returns the ID of the user that owns a file, or -1 if there is no such file. It doesn't follow a link.
func Owner(path string) int {
	info, err := os.Lstat(path)
	if err != nil {
		return -1
	}
	return int(statOf(info).Uid)
}

// walkRootFiles calls fn for the files and folders in a directory that belong to root.
func walkRootFiles(root *os.Root, fn func(name string, info fs.FileInfo) error) error {
	return fs.WalkDir(root.FS(), ".", func(name string, e fs.DirEntry, err error) error {
		var info fs.FileInfo
		if err == nil {
			info, err = e.Info()
		}
		if err == nil && statOf(info).Uid == 0 {
			err = fn(name, info)
		}
		if errors.Is(err, fs.ErrNotExist) { // it was removed meanwhile
			return nil
		}
		return err
	})
}

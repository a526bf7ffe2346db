package disk

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"
)

// KeepOwner prepares a command of root for a directory of another user, such as that of the service. The function that
// it returns gives that user the files that root has made there meanwhile. If the directory doesn't exist yet, the
// owner of its parent counts. For other users, and in a directory of root, the function does nothing.
func KeepOwner(dir string) (finish func() error) {
	info, err := os.Stat(dir)
	if errors.Is(err, fs.ErrNotExist) {
		info, err = os.Stat(filepath.Dir(filepath.Clean(dir)))
	}
	if err != nil || os.Geteuid() != 0 || statOf(info).Uid == 0 {
		return func() error { return nil }
	}
	owner, before := statOf(info), make(map[string]uint64)
	_ = walkRootFiles(dir, func(_ *os.Root, name string, st *syscall.Stat_t) error { // finish reports errors
		before[name] = uint64(st.Ino)
		return nil
	})
	return func() error {
		err := walkRootFiles(dir, func(root *os.Root, name string, st *syscall.Stat_t) error {
			// A second name may be a trick of the directory's owner to get one of root's files.
			isLink := st.Nlink > 1 && st.Mode&syscall.S_IFMT != syscall.S_IFDIR
			if inode, old := before[name]; old && inode == uint64(st.Ino) || isLink {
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

func statOf(info fs.FileInfo) *syscall.Stat_t { return info.Sys().(*syscall.Stat_t) }

// walkRootFiles calls fn for the files and folders in dir that belong to root. It follows no link out of dir.
func walkRootFiles(dir string, fn func(root *os.Root, name string, st *syscall.Stat_t) error) error {
	root, err := os.OpenRoot(dir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	defer func() { _ = root.Close() }()
	return fs.WalkDir(root.FS(), ".", func(name string, e fs.DirEntry, err error) error {
		var info fs.FileInfo
		if err == nil {
			info, err = e.Info()
		}
		if err == nil && statOf(info).Uid == 0 {
			err = fn(root, name, statOf(info))
		}
		if errors.Is(err, fs.ErrNotExist) { // it was removed meanwhile
			return nil
		}
		return err
	})
}

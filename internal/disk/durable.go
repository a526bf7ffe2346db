package disk

import (
	"cmp"
	"crypto/rand"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"
)

// TempSuffix ends the name of a file that is being written. After a crash, the next attempt replaces the file.
const TempSuffix = ".next"

// WriteFile replaces a file in one of Pier's directories, durably and as a whole. The new file is readable by its owner
// only. If fill fails, the old file stays. Only one call at a time may write to a path.
func WriteFile(path string, fill func(*os.File) error) error {
	return writeFile(path, filepath.Base(path)+TempSuffix, fill)
}

// WriteSharedFile is WriteFile for a directory that other programs write to. Its temporary file has a random name, so
// it replaces no other file, and several processes may call it at the same time. A crash may leave that file behind.
func WriteSharedFile(path string, fill func(*os.File) error) error {
	return writeFile(path, ".pier-"+rand.Text(), fill)
}

func writeFile(path, temp string, fill func(*os.File) error) error {
	root, err := os.OpenRoot(filepath.Dir(path))
	if err != nil {
		return err
	}
	defer func() { _ = root.Close() }()
	if err := replace(root, filepath.Base(path), temp, fill); err != nil {
		return err
	}
	return SyncDir(root.Name())
}

// WriteIn is WriteFile for a file below root. It syncs the content, but not the name: call SyncDir for that.
func WriteIn(root *os.Root, name string, fill func(*os.File) error) error {
	return replace(root, name, name+TempSuffix, fill)
}

func replace(root *os.Root, name, temp string, fill func(*os.File) error) error {
	f, err := CreateIn(root, temp)
	if err != nil {
		return err
	}
	if err = errors.Join(fill(f), f.Sync(), f.Close()); err == nil {
		err = root.Rename(temp, name)
	}
	if err != nil {
		return errors.Join(err, root.Remove(temp))
	}
	return nil
}

// Rename renames a file within its directory, durably. The caller has synced the file's content. After an error, the
// file may have either name.
func Rename(from, to string) error {
	if err := os.Rename(from, to); err != nil {
		return err
	}
	return SyncDir(filepath.Dir(to))
}

// RenameNew gives a file a name that no file has yet. Otherwise it returns fs.ErrExist. On a file system without hard
// links, two calls at the same moment may both succeed.
func RenameNew(from, to string) error {
	err := os.Link(from, to)
	if err == nil {
		return errors.Join(os.Remove(from), SyncDir(filepath.Dir(to)))
	}
	if _, missing := os.Lstat(to); !errors.Is(missing, fs.ErrNotExist) {
		return cmp.Or(missing, fs.ErrExist)
	}
	return Rename(from, to)
}

// Sync is File.Sync, but also succeeds for a directory on a file system that can't sync directories, as some network
// shares can't.
func Sync(f *os.File) error {
	err := f.Sync()
	if errors.Is(err, syscall.EINVAL) || errors.Is(err, errors.ErrUnsupported) {
		if info, failed := f.Stat(); failed == nil && info.IsDir() {
			return nil
		}
	}
	return err
}

// SyncDir makes the names in a directory durable.
func SyncDir(dir string) error {
	d, err := os.OpenFile(dir, os.O_RDONLY|syscall.O_DIRECTORY, 0)
	if err != nil {
		return err
	}
	return errors.Join(Sync(d), d.Close())
}

// Create makes an empty file that is readable by its owner only. Unlike os.Create, it removes an existing name first.
// So it changes neither the target of a symbolic link nor a file with other hard links.
func Create(path string) (*os.File, error) { return create(os.OpenFile, os.Remove, path) }

// CreateIn is Create for a file below root.
func CreateIn(root *os.Root, name string) (*os.File, error) {
	f, err := create(root.OpenFile, root.Remove, name)
	return f, WithPath(root, err)
}

// WithPath puts the whole path into an error of one of root's methods, which names only the path below root.
func WithPath(root *os.Root, err error) error {
	if e, ok := err.(*fs.PathError); ok {
		return &fs.PathError{Op: e.Op, Path: filepath.Join(root.Name(), e.Path), Err: e.Err}
	}
	return err
}

func create(
	open func(string, int, fs.FileMode) (*os.File, error), remove func(string) error, name string,
) (*os.File, error) {
	const flags = os.O_CREATE | os.O_EXCL | os.O_RDWR
	f, err := open(name, flags, 0o600)
	if !errors.Is(err, fs.ErrExist) {
		return f, err
	}
	if err := remove(name); err != nil {
		return nil, err
	}
	return open(name, flags, 0o600)
}

// Free removes a name. If that was the file's last name, Free also truncates the file, which frees its space even while
// it is open elsewhere. It returns fs.ErrNotExist if there is no such name.
func Free(path string) error {
	f, err := os.OpenFile(path, os.O_WRONLY|syscall.O_NOFOLLOW|syscall.O_NONBLOCK, 0)
	if err != nil {
		return os.Remove(path)
	}
	defer func() { _ = f.Close() }()
	if err := os.Remove(path); err != nil {
		return err
	}
	if n, err := Links(f); err == nil && n == 0 { // counted now, since a file without a name can't get a new one
		_ = f.Truncate(0) // if this fails, the space is free once the file is closed everywhere
	}
	return nil
}

// Links returns the number of hard links of an open file.
func Links(f *os.File) (int, error) {
	info, err := f.Stat()
	if err != nil {
		return 0, err
	}
	return int(info.Sys().(*syscall.Stat_t).Nlink), nil
}

package disk

import (
	"crypto/rand"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"
)

// TempSuffix is appended to the name of a file while the file is being written. If a crash leaves the temporary file
// behind, the next attempt replaces it.
const TempSuffix = ".next"

// WriteFile atomically and durably replaces a file in one of Pier's directories with the contents that fill writes.
// Only the file's owner can read it. If fill or the sync of the contents fails, WriteFile returns that error and leaves
// the old file in place. Calls for the same path must not overlap.
func WriteFile(path string, fill func(*os.File) error) error {
	return writeFile(path, filepath.Base(path)+TempSuffix, fill)
}

// WriteSharedFile is like WriteFile, and returns the same errors, but is meant for a directory that other programs also
// write to. The temporary file has a random name, so it can't overwrite anyone's file, and several processes may call
// WriteSharedFile at once. A crash may leave the temporary file behind.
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

// WriteIn atomically replaces a file below root with the contents that fill writes. After an error, the old file is
// still in place. Unlike WriteFile, WriteIn doesn't sync the directory, so call SyncDir to make the replacement
// durable.
func WriteIn(root *os.Root, name string, fill func(*os.File) error) error {
	return replace(root, name, name+TempSuffix, fill)
}

// replace writes and syncs the file temp, and renames it to name. If any step fails, it removes temp.
func replace(root *os.Root, name, temp string, fill func(*os.File) error) error {
	f, err := CreateIn(root, temp)
	if err != nil {
		return err
	}

	if err := errors.Join(fill(f), f.Sync(), f.Close()); err != nil {
		return errors.Join(err, root.Remove(temp))
	}

	if err := root.Rename(temp, name); err != nil {
		return errors.Join(err, root.Remove(temp))
	}

	return nil
}

// Rename durably renames a file within its directory. The caller must already have synced the file's contents. After an
// error, the file may have either name.
func Rename(from, to string) error {
	if err := os.Rename(from, to); err != nil {
		return err
	}
	return SyncDir(filepath.Dir(to))
}

// RenameNew is like Rename, but returns fs.ErrExist instead of overwriting an existing file. The check is atomic only
// on file systems that support hard links. On others, two concurrent calls may both succeed.
func RenameNew(from, to string) error {
	if err := os.Link(from, to); err == nil {
		return errors.Join(os.Remove(from), SyncDir(filepath.Dir(to)))
	}

	// The link may have failed because the name is taken, or because the file system has no hard links.
	_, err := os.Lstat(to)
	switch {
	case err == nil:
		return fs.ErrExist
	case errors.Is(err, fs.ErrNotExist):
		return Rename(from, to)
	default:
		return err
	}
}

// Sync calls f.Sync and returns its error, except that it succeeds if f is a directory and the file system can't sync
// directories. That is the case for some network file systems.
func Sync(f *os.File) error {
	err := f.Sync()
	unsupported := errors.Is(err, syscall.EINVAL) || errors.Is(err, errors.ErrUnsupported)
	if !unsupported {
		return err
	}

	info, statErr := f.Stat()
	if statErr == nil && info.IsDir() {
		return nil
	}

	return err
}

// SyncDir syncs a directory, so that the creation, renaming or removal of files in it survives a crash. It fails if the
// directory can't be opened or synced.
func SyncDir(dir string) error {
	d, err := os.OpenFile(dir, os.O_RDONLY|syscall.O_DIRECTORY, 0)
	if err != nil {
		return err
	}
	return errors.Join(Sync(d), d.Close())
}

// Create creates an empty file that only its owner can read. Unlike os.Create, it unlinks an existing file instead of
// truncating it, so it never changes the target of a symbolic link or a file with other hard links. Any error is an
// *fs.PathError.
func Create(path string) (*os.File, error) { return create(os.OpenFile, os.Remove, path) }

// CreateIn is like Create, for a file below root. Its errors contain the file's full path.
func CreateIn(root *os.Root, name string) (*os.File, error) {
	f, err := create(root.OpenFile, root.Remove, name)
	return f, WithPath(root, err)
}

// WithPath adds root's directory to the path in an *fs.PathError, because the methods of os.Root report only relative
// paths. Any other error, including nil, is returned unchanged.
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

// Free removes a file. If path was its last hard link, Free also truncates the file, which frees its space even while
// readers still have it open. Free returns fs.ErrNotExist if there is no such file.
func Free(path string) error {
	f, err := os.OpenFile(path, os.O_WRONLY|syscall.O_NOFOLLOW|syscall.O_NONBLOCK, 0)
	if err != nil {
		return os.Remove(path)
	}
	defer func() { _ = f.Close() }()

	if err := os.Remove(path); err != nil {
		return err
	}

	// Counting the links after the removal avoids a race, because a file without links can't get a new one.
	links, err := Links(f)
	if err == nil && links == 0 {
		// If truncating fails, the space is still freed when the last reader closes the file.
		_ = f.Truncate(0)
	}

	return nil
}

// Links returns the number of hard links to an open file. It fails if f.Stat does.
func Links(f *os.File) (int, error) {
	info, err := f.Stat()
	if err != nil {
		return 0, err
	}
	return int(info.Sys().(*syscall.Stat_t).Nlink), nil
}

package backup

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"strings"
	"syscall"

	"pier/internal/disk"
)

// directory keeps files in a directory. Other users may write there too, so it follows no links that lead out of it.
// Only the folder blobs may itself be a link, to another disk.
type directory string

func (d directory) at(name string) string { return filepath.Join(string(d), name) }

// root opens the directory or, if the name is below blobs/, that folder. It also returns the rest of the name.
func (d directory) root(name string) (*os.Root, string, error) {
	folder := string(d)
	if rest := strings.TrimPrefix(name, "blobs/"); rest != name && rest != "" {
		folder, name = d.at("blobs"), rest
	}
	root, err := os.OpenRoot(folder)
	return root, path.Clean(name), err
}

func (d directory) linksBlobs() bool {
	info, err := os.Lstat(d.at("blobs"))
	return err == nil && info.Mode().Type() == fs.ModeSymlink
}

// claim makes and marks the directory. If blobs is a link, claim marks its target too. Two directories must not share
// their blobs, since each would remove those of the other.
func (d directory) claim() error {
	if !d.linksBlobs() {
		return disk.Claim(string(d), disk.BackupMark)
	}
	var allowed []string
	if !disk.BlobsMark.IsIn(d.at("blobs")) {
		allowed = []string{"blobs"}
	}
	if err := disk.Claim(string(d), disk.BackupMark, allowed...); err != nil {
		return err
	}
	return disk.Claim(d.at("blobs"), disk.BlobsMark)
}

// lock returns a function that also gives root's new files to the directory's owner. That user's backups
// would fail otherwise.
func (d directory) lock(ctx context.Context) (context.Context, func() error, error) {
	keepOwner, keepBlobsOwner := disk.KeepOwner(string(d)), func() error { return nil }
	if d.linksBlobs() {
		keepBlobsOwner = disk.KeepOwner(d.at("blobs"))
	}
	f, err := d.prepare()
	if errors.Is(err, fs.ErrPermission) {
		err = fmt.Errorf("%w; the user with the ID %d needs to write to %s: make a directory only for backups, and run "+
			"`chown -R %[2]d DIRECTORY` as root; for a container, do that on the host, or mount a new volume at /backup",
			err, os.Geteuid(), d)
	}
	if err != nil {
		return nil, nil, errors.Join(err, keepOwner(), keepBlobsOwner())
	}
	return ctx, func() error { return errors.Join(keepOwner(), keepBlobsOwner(), disk.Unlock(f), f.Close()) }, nil
}

// prepare claims the directory, makes its folders, and returns its locked file.
func (d directory) prepare() (*os.File, error) {
	if err := d.claim(); err != nil {
		return nil, fmt.Errorf("can't use the directory for backups: %w", err)
	}
	root, name, err := d.root("lock")
	if err != nil {
		return nil, err
	}
	defer func() { _ = root.Close() }()
	f, err := root.OpenFile(name, os.O_CREATE|os.O_RDWR, 0o600)
	if err != nil {
		return nil, disk.WithPath(root, err)
	}

	err = disk.Lock(f)
	if errors.Is(err, disk.ErrLocked) {
		return nil, errors.Join(fmt.Errorf("another backup is writing to %s", d), f.Close())
	}
	if err != nil {
		return nil, errors.Join(fmt.Errorf("can't lock %s: %w; use a file system that supports locks", d, err), f.Close())
	}

	for _, name := range append(blobFolders(), "points", "images") {
		if err := os.MkdirAll(d.at(name), 0o700); err != nil {
			return nil, errors.Join(fmt.Errorf("make the directory for backups: %w", err), disk.Unlock(f), f.Close())
		}
	}
	return f, nil
}

func (d directory) open(_ context.Context, name string) (io.ReadCloser, error) {
	root, name, err := d.root(name)
	if err != nil {
		return nil, err
	}
	defer func() { _ = root.Close() }()
	f, err := root.Open(name)
	if err != nil {
		return nil, disk.WithPath(root, err)
	}
	return diskFile{f}, nil
}

// diskFile reads a file. An unreadable sector counts as damage.
type diskFile struct{ file *os.File }

func (f diskFile) Read(p []byte) (int, error) {
	n, err := f.file.Read(p)
	if errors.Is(err, syscall.EIO) {
		err = fmt.Errorf("%w: %w", ErrDamaged, err)
	}
	return n, err
}

func (f diskFile) Close() error { return f.file.Close() }

func (d directory) write(_ context.Context, name string, _ int64, fill func(io.Writer) error) error {
	root, name, err := d.root(name)
	if err != nil {
		return err
	}
	defer func() { _ = root.Close() }()
	if err := root.MkdirAll(path.Dir(name), 0o700); err != nil {
		return disk.WithPath(root, err)
	}
	if err := writeIn(root, name, fill); err != nil {
		return err
	}
	folder := filepath.Join(root.Name(), path.Dir(name))
	return errors.Join(disk.SyncDir(folder), disk.SyncDir(filepath.Join(root.Name(), path.Dir(path.Dir(name)))))
}

// writeFile writes a file atomically. It fsyncs the content, but not the folder.
func writeFile(path string, fill func(io.Writer) error) error {
	root, err := os.OpenRoot(filepath.Dir(path))
	if err != nil {
		return err
	}
	defer func() { _ = root.Close() }()
	return writeIn(root, filepath.Base(path), fill)
}

// writeIn writes within a budget, since a node may use the same disk.
func writeIn(root *os.Root, name string, fill func(io.Writer) error) error {
	return disk.WriteIn(root, name, func(f *os.File) error {
		w := new(disk.Budget).Writer(f, 0)
		return errors.Join(fill(w), w.Wait())
	})
}

func (d directory) list(_ context.Context, folder string) (map[string]int64, error) {
	root, folder, err := d.root(folder)
	if err != nil {
		return nil, err
	}
	defer func() { _ = root.Close() }()
	entries, err := fs.ReadDir(root.FS(), folder)
	out := make(map[string]int64, len(entries))
	for _, e := range entries {
		if e.Type() == fs.ModeSymlink { // a backup makes no links in the folders that it lists
			continue
		}
		info, failed := e.Info()
		if failed != nil {
			return nil, failed
		}
		out[e.Name()] = info.Size()
	}
	return out, disk.WithPath(root, err)
}

// remove removes a folder only if the name ends with a slash and the folder is empty.
func (d directory) remove(_ context.Context, name string) error {
	root, below, err := d.root(name)
	if err != nil {
		return err
	}
	defer func() { _ = root.Close() }()
	info, err := root.Lstat(below)
	if err == nil && info.IsDir() == strings.HasSuffix(name, "/") {
		err = root.Remove(below)
	}
	if errors.Is(err, fs.ErrNotExist) || errors.Is(err, syscall.ENOTEMPTY) || errors.Is(err, syscall.ENOTDIR) {
		return nil
	}
	return disk.WithPath(root, err)
}

// layout does no fsync, since the next backup writes the layout again. The layout has a symbolic link to the blobs. On
// exFAT and many network shares, links don't work, so programs that read the layout need the path of the blobs.
//
// If the name belongs to a file, or to a folder with other files and no mark, layout writes nothing. It doesn't fail,
// since any client could then stop backups by its choice of a repository's name.
func (d directory) layout(ctx context.Context, name string, index []byte) error {
	root, name, err := d.root(name)
	if err != nil {
		return err
	}
	defer func() { _ = root.Close() }()
	info, err := root.Lstat(name)
	if errors.Is(err, fs.ErrNotExist) {
		err = root.MkdirAll(name, 0o700)
	} else if err == nil && !info.IsDir() {
		return nil
	}
	if err != nil {
		return disk.WithPath(root, err)
	}
	if !ownsLayout(ctx, d, name) {
		if others, err := fs.ReadDir(root.FS(), name); err != nil || len(others) > 0 {
			return err
		}
		if err := createIn(root, path.Join(name, layoutMark), []byte(path.Base(name))); err != nil {
			return err
		}
	}
	_ = root.Symlink(sharedBlobs, path.Join(name, "blobs")) // an earlier backup may have made it
	return errors.Join(createIn(root, path.Join(name, "oci-layout"), []byte(layoutVersion)),
		createIn(root, path.Join(name, "index.json"), index))
}

// createIn writes a file without an fsync.
func createIn(root *os.Root, name string, data []byte) error {
	f, err := disk.CreateIn(root, name)
	if err != nil {
		return err
	}
	_, err = f.Write(data)
	return errors.Join(err, f.Close())
}

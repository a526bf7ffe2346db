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
	"slices"
	"strings"
	"syscall"
	"time"

	"pier/internal/disk"
)

// directory is the backend that stores backups in a local directory. Other users may be able to write there too, so the
// backend doesn't follow symbolic links that lead out of the directory. The one exception is blobs/, which may be a
// link to another disk.
type directory string

func (d directory) at(name string) string { return filepath.Join(string(d), name) }

// root opens the os.Root through which the named file must be accessed, and returns the file's path relative to it.
// Files under blobs/ get a root of their own, because that folder may be a symbolic link.
func (d directory) root(name string) (*os.Root, string, error) {
	folder := string(d)
	if rest, ok := strings.CutPrefix(name, "blobs/"); ok && rest != "" {
		folder = d.at("blobs")
		name = rest
	}

	root, err := os.OpenRoot(folder)
	return root, path.Clean(name), err
}

// linksBlobs reports whether blobs/ is a symbolic link.
func (d directory) linksBlobs() bool {
	info, err := os.Lstat(d.at("blobs"))
	return err == nil && info.Mode().Type() == fs.ModeSymlink
}

// claim creates the directory and writes Pier's marker file into it. If blobs/ is a symbolic link, the folder that it
// points to gets a marker file too.
func (d directory) claim(ctx context.Context) error {
	if !d.linksBlobs() {
		return disk.Claim(string(d), disk.BackupMark, d.ownEntries(ctx)...)
	}

	// A new directory may link only to a folder that has no marker file yet. If two directories shared their blobs,
	// expiring the backups in one would delete blobs that the other needs.
	allowed := slices.DeleteFunc(d.ownEntries(ctx), func(name string) bool { return name == "blobs" })
	if !disk.BlobsMark.IsIn(d.at("blobs")) {
		allowed = append(allowed, "blobs")
	}
	if err := disk.Claim(string(d), disk.BackupMark, allowed...); err != nil {
		return err
	}

	return disk.Claim(d.at("blobs"), disk.BlobsMark)
}

// ownEntries returns the names of Pier's files and folders if the directory has backups, but has lost its marker. A
// script that deletes old files takes the marker first.
func (d directory) ownEntries(ctx context.Context) []string {
	if disk.BackupMark.IsIn(string(d)) {
		return nil
	}

	target := Target{files: d}
	if newest, err := target.Find(ctx, time.Time{}); err != nil || newest.Damaged {
		return nil
	}
	return []string{"blobs", "images", "lock", "points", recipientsFile}
}

// lock takes a file lock on the directory. If the process runs as root, unlocking also hands the new files over to the
// directory's owner, whose own backups would otherwise fail.
func (d directory) lock(ctx context.Context) (context.Context, func() error, error) {
	restoreOwner := disk.KeepOwner(string(d))
	restoreBlobsOwner := func() error { return nil }
	if d.linksBlobs() {
		restoreBlobsOwner = disk.KeepOwner(d.at("blobs"))
	}

	lockFile, err := d.prepare(ctx)
	if errors.Is(err, fs.ErrPermission) {
		err = fmt.Errorf("%w; the user with the ID %d needs to write to %s: make a directory only for backups, "+
			"and run `chown -R %[2]d DIRECTORY` as root; "+
			"for a container, do that on the host, or mount a new volume at /backup", err, os.Geteuid(), d)
	}
	if err != nil {
		return nil, nil, errors.Join(err, restoreOwner(), restoreBlobsOwner())
	}

	unlock := func() error {
		return errors.Join(restoreOwner(), restoreBlobsOwner(), disk.Unlock(lockFile), lockFile.Close())
	}
	return ctx, unlock, nil
}

// prepare claims and locks the directory, and creates its folders. It returns the open file that holds the lock.
func (d directory) prepare(ctx context.Context) (*os.File, error) {
	if err := d.claim(ctx); err != nil {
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
		err = fmt.Errorf("can't lock %s: %w; use a file system that supports locks", d, err)
		return nil, errors.Join(err, f.Close())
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

// diskFile is an open file that reports I/O errors, such as an unreadable sector, as ErrDamaged.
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

	folder := path.Dir(name)
	if err := root.MkdirAll(folder, 0o700); err != nil {
		return disk.WithPath(root, err)
	}
	if err := writeIn(root, name, fill); err != nil {
		return err
	}

	// Sync the parent folder as well, because the file's own folder may have just been created.
	return errors.Join(
		disk.SyncDir(filepath.Join(root.Name(), folder)),
		disk.SyncDir(filepath.Join(root.Name(), path.Dir(folder))),
	)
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

// writeIn atomically writes a file under root. It limits how much unsynced data piles up, so that it doesn't stall a
// node that uses the same disk.
func writeIn(root *os.Root, name string, fill func(io.Writer) error) error {
	return disk.WriteIn(root, name, func(f *os.File) error {
		w := new(disk.Budget).Writer(f, 0)
		return errors.Join(fill(w), w.Wait())
	})
}

func (d directory) scan(ctx context.Context, folder string, visit func(name string, size int64)) error {
	const entriesPerRead = 1024

	root, folder, err := d.root(folder)
	if err != nil {
		return err
	}
	defer func() { _ = root.Close() }()

	f, err := root.Open(folder)
	if err != nil {
		return disk.WithPath(root, err)
	}
	defer func() { _ = f.Close() }()

	for ctx.Err() == nil {
		entries, err := f.Readdir(entriesPerRead)
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return err
		}

		for _, entry := range entries {
			// Pier creates no symbolic links in the folders that it lists, so any link belongs to someone else.
			if entry.Mode().Type() != fs.ModeSymlink {
				visit(entry.Name(), entry.Size())
			}
		}
	}

	return ctx.Err()
}

func (d directory) remove(_ context.Context, name string) error {
	root, relative, err := d.root(name)
	if err != nil {
		return err
	}
	defer func() { _ = root.Close() }()

	err = removeIn(root, relative, strings.HasSuffix(name, "/"))
	if errors.Is(err, fs.ErrNotExist) || errors.Is(err, syscall.ENOTEMPTY) || errors.Is(err, syscall.ENOTDIR) {
		return nil
	}

	return disk.WithPath(root, err)
}

// removeIn deletes an entry under root, but only if it is of the expected kind: a folder if isDir is true, and
// otherwise a file.
func removeIn(root *os.Root, name string, isDir bool) error {
	info, err := root.Lstat(name)
	if err != nil {
		return err
	}
	if info.IsDir() != isDir {
		return nil
	}

	return root.Remove(name)
}

// layout writes an OCI layout with the given index.json to the named folder. It doesn't fsync, because the next backup
// rewrites the layout anyway.
//
// If the name is taken by a file, or by a non-empty folder that Pier didn't create, layout does nothing. That isn't an
// error, because any client could otherwise break backups by pushing to a repository with that name.
func (d directory) layout(ctx context.Context, name string, index []byte) error {
	root, name, err := d.root(name)
	if err != nil {
		return err
	}
	defer func() { _ = root.Close() }()

	info, err := root.Lstat(name)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		if err := root.MkdirAll(name, 0o700); err != nil {
			return disk.WithPath(root, err)
		}
	case err != nil:
		return disk.WithPath(root, err)
	case !info.IsDir():
		return nil
	}

	if !ownsLayout(ctx, d, name) {
		entries, err := fs.ReadDir(root.FS(), name)
		if err != nil {
			return err
		}

		// Version 0.1.0 leaves the cache behind when it removes a layout.
		hasOnlyCache := len(entries) == 1 && entries[0].Name() == layoutCache
		if len(entries) > 0 && !hasOnlyCache {
			return nil
		}
	}

	// The marker is written every time, so that a script which deletes old files can't take it and leave the layout.
	if err := createIn(root, path.Join(name, layoutMark), []byte(path.Base(name))); err != nil {
		return err
	}

	// The error is ignored because the link may exist already, and because exFAT and many network file systems have no
	// symbolic links. On those, programs that read the layout have to be told where the blobs are.
	_ = root.Symlink(sharedBlobs, path.Join(name, "blobs"))

	return errors.Join(
		createIn(root, path.Join(name, "oci-layout"), []byte(layoutVersion)),
		createIn(root, path.Join(name, "index.json"), index),
	)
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

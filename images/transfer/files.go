package transfer

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"syscall"
	"time"
)

const (
	// maxJSON bounds the size in bytes of a JSON file that is read in one piece. See listDecoder for larger files.
	maxJSON = 128 << 20
	// maxValues bounds the number of values in such a file, because an empty object takes three bytes in the file but a
	// hundred in memory.
	maxValues = 2_000_000
	// maxEntries bounds the number of entries in a directory.
	maxEntries = 500_000
	// maxName bounds the length of a path in a directory.
	maxName = 255
)

// files gives access to the files in a directory or an archive. Paths are separated by slashes, and neither paths nor
// links can escape the root.
type files interface {
	open(name string) (file, error)
	// eachFile calls visit with the base name of each entry in a directory, until visit fails.
	eachFile(dir string, visit func(name string) error) error
	Close() error
}

// file is an open regular file.
type file struct {
	io.ReadCloser
	size    int64
	modTime time.Time // zero in an archive
}

func exists(in files, name string) bool {
	f, err := in.open(name)
	return err == nil && f.Close() == nil
}

// readFile returns a file's content and modification time. It fails if the file is larger than limit bytes.
func readFile(in files, name string, limit int64) ([]byte, time.Time, error) {
	f, err := in.open(name)
	if err != nil {
		return nil, time.Time{}, err
	}
	defer func() { _ = f.Close() }()

	if f.size > limit {
		return nil, time.Time{}, fmt.Errorf("%.200s is larger than %d bytes", name, limit)
	}

	data := make([]byte, f.size)
	_, err = io.ReadFull(f, data)
	return data, f.modTime, err
}

func readJSON(in files, name string, into any) error {
	data, _, err := readFile(in, name, maxJSON)
	if err != nil {
		return err
	}

	if bytes.Count(data, []byte{','}) > maxValues {
		return fmt.Errorf("%.200s has more than %d values", name, maxValues)
	}
	if err := json.Unmarshal(data, into); err != nil {
		return fmt.Errorf("%.200s is invalid: %.200s", name, err)
	}
	return nil
}

// directory implements files for a directory on disk.
type directory struct{ *os.Root }

// openEntry opens a file or a directory. Without O_NONBLOCK, a named pipe would block the call.
func (d directory) openEntry(name string) (*os.File, error) {
	return d.OpenFile(name, os.O_RDONLY|syscall.O_NONBLOCK, 0)
}

func (d directory) open(name string) (file, error) {
	f, err := d.openEntry(name)
	if err != nil {
		return file{}, err
	}

	info, err := f.Stat()
	if err != nil {
		_ = f.Close()
		return file{}, err
	}
	if !info.Mode().IsRegular() {
		_ = f.Close()
		return file{}, fmt.Errorf("%.200s is not a regular file", name)
	}

	return file{ReadCloser: f, size: info.Size(), modTime: info.ModTime()}, nil
}

func (d directory) eachFile(dir string, visit func(name string) error) error {
	return d.eachEntry(dir, func(entry fs.DirEntry) error { return visit(entry.Name()) })
}

// eachEntry calls visit for each entry in a directory, until visit fails.
func (d directory) eachEntry(name string, visit func(fs.DirEntry) error) error {
	dir, err := d.openEntry(name)
	if err != nil {
		return err
	}
	defer func() { _ = dir.Close() }()

	for {
		page, err := dir.ReadDir(1000)
		if err == io.EOF {
			return nil
		}
		if err != nil {
			return err
		}

		for _, entry := range page {
			if err := visit(entry); err != nil {
				return err
			}
		}
	}
}

// list returns the subdirectories of a directory. It includes symbolic links, since they may lead to directories.
func (d directory) list(name string) ([]fs.DirEntry, error) {
	var found []fs.DirEntry
	err := d.eachEntry(name, func(entry fs.DirEntry) error {
		if entry.Type()&(fs.ModeDir|fs.ModeSymlink) != 0 {
			found = append(found, entry)
		}
		if len(found) > maxEntries {
			return fmt.Errorf("%.200s has more than %d entries", name, maxEntries)
		}
		return nil
	})
	if err != nil {
		return nil, err
	}
	return found, nil
}

// findRepositories searches the tree below top, and returns the relative paths that isRepository accepts. It skips the
// directories that isInternal accepts. Links, overlong paths and unreadable directories count as repositories, so that
// the transfer reports them as failures instead of silently leaving them out.
func (d directory) findRepositories(top string, isRepository, isInternal func(name string) bool) ([]string, error) {
	var found []string
	queue := []string{""}

	for next := 0; next < len(queue); next++ {
		current := queue[next]
		isTop := current == ""

		entries, err := d.list(top + "/" + current)
		if err != nil && isTop {
			return nil, err
		}
		if !isTop && (err != nil || isRepository(current)) {
			found = append(found, current)
		}

		for _, entry := range entries {
			name := path.Join(current, entry.Name())
			switch {
			case isInternal(name):
				continue
			case entry.IsDir() && len(name) <= maxName:
				queue = append(queue, name)
			default:
				found = append(found, name)
			}
		}

		if len(queue)+len(found) > maxEntries {
			return nil, fmt.Errorf("the source has more than %d directories", maxEntries)
		}
	}

	return found, nil
}

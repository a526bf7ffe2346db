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
	// maxJSON bounds a file that lists images, in bytes, and maxValues its values. An empty object takes three bytes in
	// the file, and a hundred in memory.
	maxJSON, maxValues = 128 << 20, 2_000_000
	// maxEntries bounds the files of an archive, and the entries of one directory.
	maxEntries = 500_000
	// maxName bounds the name of a file in an archive, and of a directory.
	maxName = 255
)

// files is a directory or an archive. Names have slashes. No name and no link leads outside.
type files interface {
	open(name string) (file, error)
	Close() error
}

// file is an open regular file.
type file struct {
	io.ReadCloser
	size    int64
	changed time.Time
}

func exists(in files, name string) bool {
	f, err := in.open(name)
	return err == nil && f.Close() == nil
}

// readFile reads a file of at most limit bytes.
func readFile(in files, name string, limit int64) (data []byte, changed time.Time, err error) {
	f, err := in.open(name)
	if err != nil {
		return nil, changed, err
	}
	defer func() { _ = f.Close() }()
	if f.size > limit {
		return nil, changed, fmt.Errorf("%.200s is larger than %d bytes", name, limit)
	}
	data = make([]byte, f.size)
	_, err = io.ReadFull(f, data)
	return data, f.changed, err
}

func readJSON(in files, name string, into any) error {
	data, _, err := readFile(in, name, maxJSON)
	if err != nil {
		return err
	}
	if err = checkJSONSize(data); err == nil {
		err = json.Unmarshal(data, into)
	}
	if err != nil {
		return fmt.Errorf("%.200s is invalid: %.200s", name, err)
	}
	return nil
}

func checkJSONSize(data []byte) error {
	if len(data) > maxJSON || bytes.Count(data, []byte{','}) > maxValues {
		return fmt.Errorf("it has more than %d values or %d MiB", maxValues, maxJSON>>20)
	}
	return nil
}

// directory is the files below a directory.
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
	if err == nil && !info.Mode().IsRegular() {
		err = fmt.Errorf("%.200s is not a regular file", name)
	}
	if err != nil {
		_ = f.Close()
		return file{}, err
	}
	return file{f, info.Size(), info.ModTime()}, nil
}

// list returns the directories in a directory, and the links, which may lead to directories.
func (d directory) list(name string) (found []fs.DirEntry, err error) {
	dir, err := d.openEntry(name)
	if err != nil {
		return nil, err
	}
	defer func() { _ = dir.Close() }()
	for len(found) <= maxEntries {
		page, err := dir.ReadDir(1000)
		if err == io.EOF {
			return found, nil
		} else if err != nil {
			return nil, err
		}
		for _, entry := range page {
			if entry.Type()&(fs.ModeDir|fs.ModeSymlink) != 0 {
				found = append(found, entry)
			}
		}
	}
	return nil, fmt.Errorf("%.200s has more than %d entries", name, maxEntries)
}

// findRepositories returns the directories below top that isRepository accepts, by their names below top. It doesn't
// enter the directories that isInternal accepts. A link or an unreadable directory counts as a repository, so that the
// attempt to read it reports the problem.
func (d directory) findRepositories(top string, isRepository, isInternal func(name string) bool) ([]string, error) {
	var found []string
	queue := []string{""}
	for n := 0; n < len(queue); n++ {
		entries, err := d.list(top + "/" + queue[n])
		if err != nil && n == 0 {
			return nil, err
		} else if n > 0 && (err != nil || isRepository(queue[n])) {
			found = append(found, queue[n])
		}
		for _, entry := range entries {
			switch name := path.Join(queue[n], entry.Name()); {
			case isInternal(name):
			case entry.IsDir() && len(name) <= maxName:
				queue = append(queue, name)
			default:
				found = append(found, name)
			}
		}
		if len(queue)+len(found) > maxEntries {
			return nil, fmt.Errorf("it has more than %d directories", maxEntries)
		}
	}
	return found, nil
}

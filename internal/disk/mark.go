package disk

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
)

// Mark is the name of an empty file. It says that Pier owns the directory or bucket prefix that contains it, and what
// Pier uses it for.
type Mark string

// The marks.
const (
	DataMark   Mark = "pier-data.mark"    // a node's data directory
	BackupMark Mark = "pier-backups.mark" // a target of `pier backup`
	BlobsMark  Mark = "pier-blobs.mark"   // the folder that the link blobs of such a target leads to
	StoreMark  Mark = "pier-store.mark"   // the directory of --blob-dir
	DevMark    Mark = "pier-dev.mark"     // the directory of `pier dev`
)

var purposes = map[Mark]string{
	DataMark: "a node's data", BackupMark: "backups", BlobsMark: "the blobs of backups", DevMark: "`pier dev`",
	StoreMark: "a node's blobs",
}

// systemNames are made by file systems and file servers in the root of a new volume. So are many hidden files.
var systemNames = []string{
	"lost+found", "aquota.user", "aquota.group", "@eaDir", "@Recycle", "@Recently-Snapshot", "#recycle", "#snapshot",
	"$RECYCLE.BIN", "System Volume Information", "Thumbs.db", "desktop.ini",
}

// ForeignError reports a directory or a bucket prefix that has other files and no mark.
type ForeignError struct {
	Place string // the directory, or the URL of the prefix
	File  string // one of the files, relative to Place
	Mark  Mark   // the mark that Place lacks
}

func (e *ForeignError) Error() string {
	place := strings.TrimSuffix(e.Place, "/")
	if other, ok := purposes[Mark(e.File)]; ok {
		return fmt.Sprintf("%s is in use for %s; choose another directory for %s", e.Place, other, purposes[e.Mark])
	}
	return fmt.Sprintf("%s has other files, such as %s, and isn't marked as a directory for %s; choose a new or empty "+
		"directory, which may be inside it; if Pier wrote these files or may share the directory, create the "+
		"empty file %s/%s",
		e.Place, e.File, purposes[e.Mark], place, e.Mark)
}

// IsIn reports whether a directory has the mark.
func (m Mark) IsIn(dir string) bool {
	_, err := os.Lstat(filepath.Join(dir, string(m)))
	return err == nil
}

// Claim makes a directory if necessary, and marks it durably. Several processes may claim a directory at the same time.
//
// Claim returns a *ForeignError if the directory has other files and no mark. It ignores hidden files, lost+found and
// the like, empty folders, folders with a mark, and names that match one of the allowed patterns (see path.Match).
func Claim(dir string, m Mark, allowed ...string) error {
	if m.IsIn(dir) {
		return nil
	}
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	file := markIn(dir)
	if file == "" {
		var err error
		if file, err = foreignFile(dir, allowed); err != nil {
			return err
		}
	}
	if file != "" && !m.IsIn(dir) { // another process may have marked the directory and begun to write meanwhile
		return &ForeignError{Place: dir, File: file, Mark: m}
	}
	f, err := os.OpenFile(filepath.Join(dir, string(m)), os.O_CREATE|os.O_EXCL|os.O_WRONLY, 0o600)
	if err == nil {
		err = errors.Join(f.Sync(), f.Close())
	}
	if err != nil && !errors.Is(err, fs.ErrExist) {
		return err
	}
	return SyncDir(dir)
}

// markIn returns the name of any mark in a directory, or "".
func markIn(dir string) string {
	for m := range purposes {
		if m.IsIn(dir) {
			return string(m)
		}
	}
	return ""
}

// foreignFile returns the relative path of a file that Claim doesn't ignore, or "". A folder that can't be read counts
// as such a file.
func foreignFile(dir string, allowed []string) (string, error) {
	entries, err := os.ReadDir(dir)
	for _, e := range entries {
		name, folder := e.Name(), filepath.Join(dir, e.Name())
		matches := func(pattern string) bool { ok, _ := path.Match(pattern, name); return ok || pattern == name }
		switch {
		case strings.HasPrefix(name, ".") || slices.Contains(systemNames, name) || slices.ContainsFunc(allowed, matches):
		case !e.IsDir():
			return name, nil
		case markIn(folder) == "" || BlobsMark.IsIn(folder): // a new target would take these blobs for its own
			if below, err := foreignFile(folder, nil); err != nil || below != "" {
				return path.Join(name, below), nil
			}
		}
	}
	return "", err
}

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

// Mark is the name of an empty marker file. The file shows that Pier owns the directory or bucket prefix that contains
// it, and the name shows what Pier stores there.
type Mark string

// Each kind of directory that Pier owns has its own marker file.
const (
	DataMark   Mark = "pier-data.mark"    // a node's data directory
	BackupMark Mark = "pier-backups.mark" // a target of `pier backup create`
	BlobsMark  Mark = "pier-blobs.mark"   // the directory that a backup target's "blobs" symlink points to
	StoreMark  Mark = "pier-store.mark"   // the directory of --blob-dir
	DevMark    Mark = "pier-dev.mark"     // the directory of `pier dev`
	DemoMark   Mark = "pier-demo.mark"    // the directory of `pier dev --demo`
)

// purposes describes, for error messages, what a directory with each mark is used for.
var purposes = map[Mark]string{
	DataMark:   "a node's data",
	BackupMark: "backups",
	BlobsMark:  "the blobs of backups",
	StoreMark:  "a node's blobs",
	DevMark:    "`pier dev`",
	DemoMark:   "`pier dev --demo`",
}

// systemNames lists the files that file systems and file servers create at the root of a new volume. Claim ignores
// them, and ignores hidden files for the same reason.
var systemNames = []string{
	"lost+found", "aquota.user", "aquota.group", "@eaDir", "@Recycle", "@Recently-Snapshot", "#recycle", "#snapshot",
	"$RECYCLE.BIN", "System Volume Information", "Thumbs.db", "desktop.ini",
}

// ForeignError reports that Pier won't use a directory or bucket prefix, because it already contains files but doesn't
// have the expected marker file.
type ForeignError struct {
	Place string // the directory, or the URL of the prefix
	File  string // one of the files, relative to Place
	Mark  Mark   // the mark that Place lacks
}

// Error describes the conflict, and tells the operator how to resolve it.
func (e *ForeignError) Error() string {
	if other, ok := purposes[Mark(e.File)]; ok {
		return fmt.Sprintf("%s is in use for %s; choose another directory for %s", e.Place, other, purposes[e.Mark])
	}

	place := strings.TrimSuffix(e.Place, "/")
	return fmt.Sprintf("%s has other files, such as %s, and isn't marked as a directory for %s; choose a new or empty "+
		"directory, which may be inside it; if Pier wrote these files or may share the directory, create the "+
		"empty file %s/%s",
		e.Place, e.File, purposes[e.Mark], place, e.Mark)
}

// IsIn reports whether dir contains the marker file.
func (m Mark) IsIn(dir string) bool {
	_, err := os.Lstat(filepath.Join(dir, string(m)))
	return err == nil
}

// Claim takes ownership of a directory for Pier: it creates the directory if necessary, and durably writes the marker
// file m. Several processes may claim the same directory at once.
//
// Claim returns a *ForeignError if the directory contains files but not that marker file. It ignores hidden files,
// system files such as lost+found, empty or marked subdirectories, and names that match one of the allowed patterns
// (see path.Match).
func Claim(dir string, m Mark, allowed ...string) error {
	if m.IsIn(dir) {
		return nil
	}

	if err := os.MkdirAll(dir, 0o700); err != nil {
		return err
	}

	if err := CheckClaim(dir, m, allowed...); err != nil {
		return err
	}

	if err := m.createIn(dir); err != nil && !errors.Is(err, fs.ErrExist) {
		return err
	}

	return SyncDir(dir)
}

// CheckClaim returns the error with which Claim would refuse dir, and changes nothing.
func CheckClaim(dir string, m Mark, allowed ...string) error {
	conflict := markIn(dir)
	if conflict == "" {
		var err error
		conflict, err = foreignFile(dir, allowed)
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}

	// Look for the marker file again: another process may have just claimed the directory and written the conflicting
	// file.
	if conflict != "" && !m.IsIn(dir) {
		return &ForeignError{Place: dir, File: conflict, Mark: m}
	}

	return nil
}

// createIn creates and syncs the marker file. It returns fs.ErrExist if dir already has the mark.
func (m Mark) createIn(dir string) error {
	f, err := os.OpenFile(filepath.Join(dir, string(m)), os.O_CREATE|os.O_EXCL|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}

	return errors.Join(f.Sync(), f.Close())
}

// markIn returns the name of a marker file in dir, or "" if there is none.
func markIn(dir string) string {
	for m := range purposes {
		if m.IsIn(dir) {
			return string(m)
		}
	}
	return ""
}

// foreignFile searches dir recursively for a file that prevents a Claim, and returns its relative path, or "" if there
// is none. An unreadable subdirectory counts as such a file.
func foreignFile(dir string, allowed []string) (string, error) {
	entries, readErr := os.ReadDir(dir)
	for _, entry := range entries {
		name := entry.Name()
		if isIgnored(name, allowed) {
			continue
		}
		if !entry.IsDir() {
			return name, nil
		}

		// Pier's own directories may be nested. The exception is a directory of backup blobs, because a new backup target
		// would mistake those blobs for its own.
		subdir := filepath.Join(dir, name)
		if markIn(subdir) != "" && !BlobsMark.IsIn(subdir) {
			continue
		}

		nested, err := foreignFile(subdir, nil)
		if err != nil || nested != "" {
			return path.Join(name, nested), nil
		}
	}

	return "", readErr
}

// isIgnored reports whether Claim tolerates a file with this name in an unmarked directory.
func isIgnored(name string, allowed []string) bool {
	if strings.HasPrefix(name, ".") || slices.Contains(systemNames, name) {
		return true
	}

	return slices.ContainsFunc(allowed, func(pattern string) bool {
		matches, _ := path.Match(pattern, name)
		return matches || pattern == name
	})
}

package datadir

import (
	"errors"
	"io"
	"io/fs"
	"path"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/opencontainers/go-digest"

	"pier/cluster"
	"pier/internal/disk"
)

var pairingPattern = regexp.MustCompile(`^[A-Z2-7]{26}\n(/.*\n)?$`)

// HandOverRestored gives the files of a restore that began at the given time to the owners of their directories. It
// covers the files that this restore has reused from an earlier one, which ran as root and was killed. It fails if an
// owner can't be changed.
func HandOverRestored(dir string, began time.Time) error {
	isRestored := func(name string, info fs.FileInfo, content io.Reader) bool {
		isPrefix := func(file string) bool { return strings.HasPrefix(name, file) }

		switch {
		case info.IsDir():
			return name == "blobs" || isPrefix("blobs/")
		case isPrefix("blobs/"):
			return matchesName(name, content)
		case name == blobDirFile || name == ownerFile:
			text, _ := io.ReadAll(io.LimitReader(content, 8<<10))
			return pairingPattern.Match(text)
		case name == lockFile || name == string(disk.DataMark) || name == string(disk.StoreMark):
			return info.Size() == 0
		}

		// The other files are new, but may have got the inodes of their predecessors.
		isNew := info.ModTime().After(began.Add(-time.Second))
		return isNew && slices.ContainsFunc(append(cluster.NodeFiles(), StateFile), isPrefix)
	}

	return errors.Join(disk.HandOver(dir, isRestored), disk.HandOver(BlobDir(dir), isRestored))
}

// matchesName reports whether a file below blobs/ has the digest that its name states.
func matchesName(name string, content io.Reader) bool {
	algorithm := digest.Algorithm(strings.Split(name, "/")[1])
	if !algorithm.Available() {
		return false
	}

	d, err := algorithm.FromReader(content)
	return err == nil && d.Encoded() == path.Base(name)
}

package datadir

import (
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"pier/blobsync/store"
	"pier/internal/disk"
)

// A data directory and its blob directory belong together: a node removes the blobs that its state doesn't know. So
// both have a file with the same random ID, and a node doesn't start if one of the two disks isn't mounted.
const (
	// blobDirFile is in the data directory. It has the ID, and on a second line the path of the blob directory.
	blobDirFile = "blob-dir"
	// ownerFile is in the blob directory. It has the ID.
	ownerFile = "owner"
)

// BlobDir returns where the node of a data directory has kept its blobs so far.
func BlobDir(dataDir string) string {
	_, path, _ := readBlobDir(dataDir)
	return path
}

// readBlobDir returns an empty ID and dataDir if the blobs are in the data directory.
func readBlobDir(dataDir string) (id, path string, err error) {
	text, err := readOptional(filepath.Join(dataDir, blobDirFile))
	if id, path, _ = strings.Cut(text, "\n"); path == "" {
		return "", dataDir, err
	}
	return id, path, err
}

func readOptional(path string) (string, error) {
	data, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return "", nil
	}
	return strings.TrimSuffix(string(data), "\n"), err
}

// ClaimBlobDir makes dir the blob directory of a data directory, and returns its path. An empty dir means the data
// directory itself. It refuses a directory that belongs to another node, and any while blobs are elsewhere.
func ClaimBlobDir(dataDir, dir string) (string, error) {
	id, former, err := readBlobDir(dataDir)
	if err != nil {
		return "", err
	}
	record := filepath.Join(dataDir, blobDirFile)
	if dir == "" || isSame(dir, dataDir) {
		if id == "" {
			return dataDir, nil
		}
		if !store.HasBlobs(dataDir) || store.HasBlobs(former) || !disk.StoreMark.IsIn(former) {
			return "", fmt.Errorf("this node keeps its blobs in %s; start it with --blob-dir %[1]s, or move all blobs from "+
				"there to %s; to start without what is there, delete %s", former, dataDir, record)
		}
		return dataDir, os.Remove(record)
	}
	if dir, err = filepath.Abs(dir); err != nil {
		return "", err
	}
	owner, err := readOptional(filepath.Join(dir, ownerFile))
	switch {
	case err != nil:
		return "", fmt.Errorf("can't use the blob directory: %w", err)
	case owner != "" && owner == id && dir == former:
		return dir, nil
	case owner != "" && owner != id:
		return "", fmt.Errorf("the blob directory %s belongs to another data directory than %s; check that the disk of the "+
			"data directory is mounted, or give this node a blob directory of its own; to let this node take it over and "+
			"remove the blobs that its cluster doesn't need, delete %s", dir, dataDir, filepath.Join(dir, ownerFile))
	case !isSame(former, dir) && store.HasBlobs(former):
		return "", fmt.Errorf("%s still has blobs of this node; move its folders blobs, unsynced, aside and quarantine to "+
			"the blob directory %s, and leave no copy behind", former, dir)
	case owner != "" || store.HasBlobs(dir): // the operator has moved the blobs
	case id != "" && dir == former:
		return "", fmt.Errorf("this node's blobs are not in %s any more; mount its disk; to start without them, delete %s",
			dir, record)
	case id != "":
		return "", fmt.Errorf("the blob directory %s is empty, but this node has kept its blobs in %s; mount that disk, or "+
			"move its contents; to start without these blobs, delete %s", dir, former, record)
	}
	return dir, pair(record, dir)
}

// pair marks a blob directory, and stores a new ID in it and in the file record.
func pair(record, dir string) error {
	if err := disk.Claim(dir, disk.StoreMark, append(store.Names(), ownerFile)...); err != nil {
		return fmt.Errorf("can't use the blob directory: %w", err)
	}
	write := func(path, text string) error {
		return disk.WriteFile(path, func(f *os.File) error { _, err := fmt.Fprintln(f, text); return err })
	}
	id, _, err := readBlobDir(filepath.Dir(record))
	if id == "" {
		id = rand.Text()
	}
	if err == nil {
		err = write(record, id+"\n"+dir)
	}
	if err == nil {
		err = write(filepath.Join(dir, ownerFile), id)
	}
	return err
}

func isSame(a, b string) bool {
	x, err := os.Stat(a)
	y, other := os.Stat(b)
	return err == nil && other == nil && os.SameFile(x, y)
}

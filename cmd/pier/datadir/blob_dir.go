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
	"pier/internal/shell"
)

// A node deletes the blobs that its state doesn't list, so it must never run with a blob directory that belongs to a
// different data directory. The two directories are therefore paired by a random ID, which each of them stores in a
// file. This also keeps a node from starting while one of its two disks isn't mounted.
const (
	// blobDirFile is stored in the data directory. Its two lines are the pairing ID and the blob directory's path.
	blobDirFile = "blob-dir"
	// ownerFile is stored in the blob directory, and contains the pairing ID.
	ownerFile = "owner"
)

// BlobDir returns the blob directory that is paired with dataDir. It returns dataDir itself if there is no separate
// blob directory, or if the pairing can't be read.
func BlobDir(dataDir string) string {
	_, path, _ := readBlobDir(dataDir)
	return path
}

// readBlobDir returns the pairing ID and the blob directory that dataDir has recorded. If there is no record, because
// the blobs are in the data directory, it returns an empty ID and dataDir.
func readBlobDir(dataDir string) (id, path string, err error) {
	text, err := readOptional(filepath.Join(dataDir, blobDirFile))

	id, path, _ = strings.Cut(text, "\n")
	if path == "" {
		return "", dataDir, err
	}

	return id, path, err
}

// readOptional returns the contents of a text file without the final newline, or "" if the file doesn't exist.
func readOptional(path string) (string, error) {
	data, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return "", nil
	}

	return strings.TrimSuffix(string(data), "\n"), err
}

// ClaimBlobDir pairs the blob directory dir with dataDir, and returns the path under which the node stores its blobs.
// An empty dir stands for the data directory itself.
//
// ClaimBlobDir fails if dir belongs to another node, or if the node's blobs haven't been moved to dir from their
// previous location. It returns a *disk.ForeignError if dir is new to Pier and already contains other files.
func ClaimBlobDir(dataDir, dir string) (string, error) {
	plan, err := planBlobDir(dataDir, dir)

	switch {
	case err != nil:
		return "", err
	case plan.needsPairing:
		return plan.path, pair(dataDir, plan.path)
	case plan.endsPairing:
		return plan.path, os.Remove(filepath.Join(dataDir, blobDirFile))
	}

	return plan.path, nil
}

// blobDirPlan says where a node will store its blobs, and what ClaimBlobDir must change for that.
type blobDirPlan struct {
	path                      string
	needsPairing, endsPairing bool
}

// planBlobDir makes the decisions of ClaimBlobDir, and changes nothing.
func planBlobDir(dataDir, dir string) (blobDirPlan, error) {
	id, previous, err := readBlobDir(dataDir)
	if err != nil {
		return blobDirPlan{}, err
	}

	if dir != "" && !isSame(dir, dataDir) {
		return planSeparateBlobDir(dataDir, dir, id, previous)
	}
	if id == "" {
		return blobDirPlan{path: dataDir}, nil
	}

	// The node used to have a separate blob directory. If that directory lacks its marker file, it may look empty only
	// because its disk isn't mounted.
	record := filepath.Join(dataDir, blobDirFile)
	movedBack := store.HasBlobs(dataDir) && !store.HasBlobs(previous) && disk.StoreMark.IsIn(previous)
	if !movedBack {
		return blobDirPlan{}, fmt.Errorf("this node keeps its blobs in %s; "+
			"start it with --blob-dir %s, or move all blobs from there to %s; "+
			"to start without those blobs, delete %s", previous, shell.Quote(previous), dataDir, record)
	}

	return blobDirPlan{path: dataDir, endsPairing: true}, nil
}

// planSeparateBlobDir implements planBlobDir for a blob directory other than the data directory. id and previous are
// the pairing ID and the blob directory that the data directory has recorded so far.
func planSeparateBlobDir(dataDir, dir, id, previous string) (blobDirPlan, error) {
	dir, err := filepath.Abs(dir)
	if err != nil {
		return blobDirPlan{}, err
	}

	record := filepath.Join(dataDir, blobDirFile)
	ownerPath := filepath.Join(dir, ownerFile)
	owner, err := readOptional(ownerPath)
	if err != nil {
		return blobDirPlan{}, fmt.Errorf("can't use the blob directory: %w", err)
	}

	switch {
	case owner != "" && owner == id && dir == previous:
		return blobDirPlan{path: dir}, nil

	case owner != "" && owner != id:
		return blobDirPlan{}, fmt.Errorf("the blob directory %s belongs to another data directory than %s; "+
			"check that the disk of the data directory is mounted, or give this node a blob directory of its own; "+
			"to let this node take it over and remove the blobs that its cluster doesn't need, delete %s",
			dir, dataDir, ownerPath)

	case !isSame(previous, dir) && store.HasBlobs(previous):
		return blobDirPlan{}, fmt.Errorf("%s still has blobs of this node; "+
			"move its folders (blobs, unsynced, aside and quarantine) to the blob directory %s, "+
			"and leave no copy behind", previous, dir)

	case owner != "" || store.HasBlobs(dir):
		// An administrator has moved the blobs to dir, so only the pairing needs to be updated.

	case dir == previous && disk.StoreMark.IsIn(dir) && CheckStateExists(dataDir) != nil:
		// The first start or a restore was interrupted while it paired the directories.

	case id != "" && dir == previous:
		return blobDirPlan{}, fmt.Errorf("this node's blobs are not in %s any more; mount its disk; "+
			"to start without them, delete %s", dir, record)

	case id != "":
		return blobDirPlan{}, fmt.Errorf("the blob directory %s is empty, but this node has kept its blobs in %s; "+
			"mount that disk, or move its contents; to start without these blobs, delete %s", dir, previous, record)
	}

	return blobDirPlan{path: dir, needsPairing: true}, nil
}

// blobDirNames returns the names that a blob directory may contain before it is marked.
func blobDirNames() []string { return append(store.Names(), ownerFile) }

// pair marks blobDir as a blob directory, and writes the pairing ID into both directories. It generates an ID if the
// data directory doesn't have one yet.
func pair(dataDir, blobDir string) error {
	if err := disk.Claim(blobDir, disk.StoreMark, blobDirNames()...); err != nil {
		return fmt.Errorf("can't use the blob directory: %w", err)
	}

	id, _, err := readBlobDir(dataDir)
	if err != nil {
		return err
	}
	if id == "" {
		id = rand.Text()
	}

	if err := writeText(filepath.Join(dataDir, blobDirFile), id+"\n"+blobDir); err != nil {
		return err
	}

	return writeText(filepath.Join(blobDir, ownerFile), id)
}

// writeText atomically replaces the contents of a file with text and a final newline.
func writeText(path, text string) error {
	return disk.WriteFile(path, func(f *os.File) error {
		_, err := fmt.Fprintln(f, text)
		return err
	})
}

// isSame reports whether two paths exist and lead to the same file or directory.
func isSame(a, b string) bool {
	infoA, errA := os.Stat(a)
	infoB, errB := os.Stat(b)
	return errA == nil && errB == nil && os.SameFile(infoA, infoB)
}

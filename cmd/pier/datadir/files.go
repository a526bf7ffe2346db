package datadir

import (
	"fmt"
	"os"
	"path/filepath"

	"pier/cluster"
	"pier/internal/disk"
	"pier/internal/model"
)

const (
	// StateFile is the database that holds the replicated state.
	StateFile = "state.db"
	// FormerFile is the state file that `pier cluster rejoin` sets aside. It is kept until the node has received a
	// cluster's state. If no other node has the images in the old state, `pier cluster recover` can restore them from this
	// file.
	FormerFile = "state.former"
	// SecretFile holds the cluster secrets, unless --cluster-secret-file names another file.
	SecretFile = "cluster.secret"
	// HistoryFile holds the node's statistics for the last 24 hours, which the web UI shows as charts.
	HistoryFile = "history.json"
	// BehindFile exists from a start with an empty disk until the node has caught up for the first time.
	BehindFile = "catching-up"
	// SnapshotDir holds a copy of the state while a snapshot is written to the bucket.
	SnapshotDir = "bucket-snapshot"
)

// LostState is the advice that is appended to the error message when a node can't read its state or its Raft log.
const LostState = "start the cluster's other nodes and then this one, and it repairs itself; " +
	"if no intact voter is left, run `pier cluster recover`; if that fails, " + model.DamagedStateRunbook

// LostData is the advice for a machine that has been set up, but whose data directory is empty.
const LostData = "if a disk isn't mounted, mount it; to join the cluster as a new node, run `pier cluster invite` " +
	"on another node and `pier init --invite TOKEN` here; if no node is left, run `pier backup restore`"

// HasNode reports whether a node has run in a data directory, or has been prepared to run there. The result is also
// true if the directory can't be read.
func HasNode(dir string) bool {
	for _, name := range append(cluster.NodeFiles(), StateFile, FormerFile) {
		if _, err := os.Stat(filepath.Join(dir, name)); !os.IsNotExist(err) {
			return true
		}
	}

	return false
}

// CheckStateExists returns an error that matches os.ErrNotExist if the state file in dir is missing or empty. Tools
// call it before they open the state, which would otherwise look like that of a new registry.
func CheckStateExists(dir string) error {
	path := filepath.Join(dir, StateFile)

	info, err := os.Stat(path)
	if err == nil && info.Size() == 0 {
		return fmt.Errorf("%s is empty: %w", path, os.ErrNotExist)
	}

	return err
}

// HasFormer reports whether a data directory still holds the state from before `pier cluster rejoin`. See FormerFile.
func HasFormer(dir string) bool {
	_, err := os.Stat(filepath.Join(dir, FormerFile))
	return err == nil
}

// MarkBehind durably creates BehindFile in a data directory.
func MarkBehind(dir string) error {
	return disk.WriteFile(filepath.Join(dir, BehindFile), func(*os.File) error { return nil })
}

// IsBehind reports whether a data directory has, or may have, a BehindFile.
func IsBehind(dir string) bool {
	_, err := os.Stat(filepath.Join(dir, BehindFile))
	return !os.IsNotExist(err)
}

// ClearBehind removes BehindFile, if it exists. After a failure, the next start is only more careful than necessary.
func ClearBehind(dir string) {
	if os.Remove(filepath.Join(dir, BehindFile)) == nil {
		_ = disk.SyncDir(dir)
	}
}

// earlyFiles matches the files that a data directory may contain before the node's first start: the cluster secret,
// configuration files, certificates and keys. The container image sets TMPDIR to the data directory, so the temporary
// directories of other pier commands are allowed too.
var earlyFiles = []string{
	SecretFile, "*.yaml", "*.yml", "*.pem", "*.crt", "*.key", "pier-backup-*", "pier-restore-*", "pier-dev-*",
}

// Claim creates a data directory if necessary, and writes the marker file that identifies it as Pier's.
//
// Claim returns a *disk.ForeignError if dir has no marker yet and contains files that may belong to something else. The
// cluster secret, configuration files, certificates and the names in allowed are accepted.
func Claim(dir string, allowed ...string) error {
	if err := disk.Claim(dir, disk.DataMark, append(allowed, earlyFiles...)...); err != nil {
		return fmt.Errorf("can't use the data directory: %w", err)
	}
	return nil
}

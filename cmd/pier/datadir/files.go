package datadir

import (
	"fmt"
	"os"
	"path/filepath"

	"pier/cluster"
	"pier/internal/disk"
)

const (
	// StateFile is the replicated state.
	StateFile = "state.db"
	// FormerFile is the state that a node had before `pier cluster rejoin`. It is kept until the node has received a
	// cluster's state. If no other node has its images, `pier cluster recover` can restore them from this file.
	FormerFile = "state.former"
	// SecretFile has the cluster's secrets, unless a setting names another file.
	SecretFile = "cluster.secret"
	// HistoryFile has the node's last day, for the charts of the web UI.
	HistoryFile = "history.json"
)

// LostState is the advice for a node that can't read its state.
const LostState = cluster.Repair + "; if that fails, restore a backup"

// HasFormer reports whether a data directory has a FormerFile.
func HasFormer(dir string) bool {
	_, err := os.Stat(filepath.Join(dir, FormerFile))
	return err == nil
}

// earlyFiles may be in a data directory before a node's first start: the cluster's secret, settings, certificates and
// keys. The image sets TMPDIR to the data directory, so temporary folders of other commands may be there too.
var earlyFiles = []string{
	SecretFile, "*.yaml", "*.yml", "*.pem", "*.crt", "*.key", "pier-backup-*", "pier-restore-*", "pier-dev-*",
}

// Claim makes and marks a data directory. It returns a *disk.ForeignError if the directory has no mark, and
// has other files than earlyFiles and those in allowed.
func Claim(dir string, allowed ...string) error {
	if err := disk.Claim(dir, disk.DataMark, append(allowed, earlyFiles...)...); err != nil {
		return fmt.Errorf("can't use the data directory: %w", err)
	}
	return nil
}

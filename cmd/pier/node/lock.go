package node

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"syscall"

	"pier/internal/disk"
)

// earlyFiles may be in a data directory before a node's first start: the cluster's secret, settings, certificates and
// keys. The image sets TMPDIR to the data directory, so temporary folders of other commands may be there too.
var earlyFiles = []string{
	"cluster.secret", "*.yaml", "*.yml", "*.pem", "*.crt", "*.key", "pier-backup-*", "pier-restore-*", "pier-dev-*",
}

// claimDirectory makes and marks a data directory. It returns a *disk.ForeignError if the directory has no mark, and
// has other files than earlyFiles and those in allowed.
func claimDirectory(dir string, allowed ...string) error {
	if err := disk.Claim(dir, disk.DataMark, append(allowed, earlyFiles...)...); err != nil {
		return fmt.Errorf("use the data directory: %w", err)
	}
	return nil
}

// lockDirectory fails if another process uses the data directory. The lock ends with the process.
func lockDirectory(dir string) (*os.File, error) {
	f, err := os.OpenFile(filepath.Join(dir, "lock"), os.O_CREATE|os.O_RDWR, 0o600)
	if err != nil {
		return nil, fmt.Errorf("lock the data directory: %w", err)
	}
	if err := syscall.Flock(int(f.Fd()), syscall.LOCK_EX|syscall.LOCK_NB); err != nil {
		_ = f.Close()
		if errors.Is(err, syscall.EWOULDBLOCK) {
			return nil, fmt.Errorf("another pier process uses the data directory %s; stop it first", dir)
		}
		return nil, fmt.Errorf("lock the data directory: %w", err)
	}
	return f, nil
}

// lockExisting locks the data directory of a node. It fails if the directory lacks the file, because then no node has
// run there. It returns a *disk.ForeignError if the directory has other files and no mark.
func lockExisting(dir, file string) (*os.File, error) {
	if _, err := os.Stat(filepath.Join(dir, file)); err != nil {
		return nil, fmt.Errorf("no node has run with the data directory %s: %w", dir, err)
	}
	if disk.BackupMark.IsIn(dir) {
		return nil, fmt.Errorf(
			"%s has backups, not a node's data; run `pier restore` to create a data directory from them", dir)
	}
	if err := claimDirectory(dir); err != nil {
		return nil, err
	}
	return lockDirectory(dir)
}

package repair

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"syscall"
	"time"

	"github.com/opencontainers/go-digest"

	"pier/blobsync/store"
	"pier/cluster"
	"pier/cmd/pier/datadir"
	"pier/fsm"
	"pier/internal/disk"
)

// Restore fills an empty data directory from a backup, so that a node can start there as the only member of a new
// cluster. If blobDir is an empty string, the blobs go into the data directory. Restore can be run again until
// the node has started, for example after an interruption.
//
// The caller supplies the data through write, which must write the state file to statePath, and each blob to the path
// that blobPath returns.
//
// Restore fails if dir already holds a node's state, and returns a *disk.ForeignError if it holds unrelated files.
func Restore(dir, blobDir string, write func(statePath string, blobPath func(digest.Digest) string) error) (err error) {
	began := time.Now()
	unlock, err := datadir.Open(dir, blobDir)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, unlock()) }()

	statePath := filepath.Join(dir, datadir.StateFile)
	if !cluster.IsUnusedRestore(dir) {
		if _, err := os.Stat(statePath); err == nil || datadir.HasFormer(dir) {
			return fmt.Errorf("%s has a node's data; restore into an empty directory", dir)
		}

		// An interrupted restore may have left Raft files behind.
		if err := cluster.Forget(dir); err != nil {
			return err
		}
	}

	blobDir, err = datadir.ClaimBlobDir(dir, blobDir)
	if err != nil {
		return err
	}

	// The state file gets its final name last, so its presence means that the restore is complete.
	tempPath := statePath + ".restored"
	blobPath := func(d digest.Digest) string { return store.Path(blobDir, d) }
	if err := write(tempPath, blobPath); err != nil {
		return err
	}

	// An earlier restore has stayed usable up to here.
	if err := os.Remove(statePath); err != nil && !errors.Is(err, os.ErrNotExist) {
		return err
	}

	_, err = changeState(dir, fsm.Config{Path: tempPath}, func(dir string, state *fsm.Machine) error {
		// A test restore must neither trigger real deployments, nor use up the refresh tokens of the original cluster.
		return errors.Join(state.PauseWebhooks(), state.ForgetRefreshTokens(), cluster.Recover(dir, state))
	})
	if err != nil {
		return err
	}
	if err := cluster.MarkRestored(dir); err != nil {
		return err
	}

	// Make the directory entries of all other files durable before the state file appears.
	syscall.Sync()
	if err := disk.Rename(tempPath, statePath); err != nil {
		return err
	}

	// Unlocking hands over the new files, so that only the reused ones have to be read.
	if err := unlock(); err != nil {
		return err
	}
	return datadir.HandOverRestored(dir, began)
}

// PausedWebhooks returns the names of the webhooks that Restore has paused in a stopped node's data directory. It
// returns the same errors as Examine.
func PausedWebhooks(dir string) ([]string, error) {
	var names []string
	_, err := recovery{dir: dir, isDryRun: true}.withState(func(_ string, state *fsm.Machine) error {
		markers, err := state.Documents(fsm.KindPaused)
		if err != nil {
			return err
		}

		for _, marker := range markers {
			if string(marker.Body) == fsm.PausedByRestore {
				names = append(names, marker.Name)
			}
		}
		return nil
	})
	return names, err
}

// BucketSettings returns the settings of a stopped node's bucket, if any. It returns the same errors as Examine.
func BucketSettings(dir string) (fsm.BucketSettings, error) {
	var bucket fsm.Bucket
	_, err := recovery{dir: dir, isDryRun: true}.withState(func(_ string, state *fsm.Machine) (err error) {
		bucket, err = state.Bucket()
		return err
	})
	return bucket.Settings, err
}

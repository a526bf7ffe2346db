package repair

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"pier/cluster"
	"pier/cmd/pier/datadir"
	"pier/fsm"
	"pier/internal/disk"
)

// Rejoin resets a stopped node, so that it joins a cluster as a new node. It keeps its blobs. It returns the errors of
// datadir.LockStopped.
func Rejoin(dir string) (err error) {
	unlock, err := datadir.LockStopped(dir)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, unlock()) }()
	state := filepath.Join(dir, datadir.StateFile)
	if !datadir.HasFormer(dir) {
		// The last pushes before a crash may be only in the Raft log, so apply them first. If that fails and the state
		// can't be rebuilt from the log, the state file is moved aside unchanged.
		if _, err = os.Stat(state); err == nil {
			_, err = changeState(dir, state, func(dir string, s *fsm.State) error { return cluster.Replay(dir, s) })
		}
		_ = rebuildState(dir, err)
	}
	if datadir.HasFormer(dir) {
		err = os.Remove(state)
	} else {
		err = disk.Rename(state, filepath.Join(dir, datadir.FormerFile))
	}
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		return fmt.Errorf("move the old state aside: %w", err)
	}
	return cluster.Forget(dir)
}

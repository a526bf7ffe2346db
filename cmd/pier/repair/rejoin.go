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

// Rejoin resets a stopped node, so that it joins a cluster as a new member at its next start. The node keeps its blobs,
// and its state is set aside as datadir.FormerFile. Rejoin fails if it can't lock the data directory; see
// datadir.LockStopped.
func Rejoin(dir string) (err error) {
	unlock, err := datadir.LockStopped(dir)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, unlock()) }()

	statePath := filepath.Join(dir, datadir.StateFile)
	if !datadir.HasFormer(dir) {
		// The last pushes before a crash may be only in the Raft log, so apply them first. If that fails and the state
		// can't be rebuilt from the log, the state file is moved aside unchanged.
		replay := func(dir string, state *fsm.Machine) error { return cluster.Replay(dir, state) }

		// A part of the log is worth more than a file that can't be read at all.
		accept := Accept{OlderState: fsm.ReadAppliedIndex(statePath) == 0}
		rebuilt, _ := recovery{dir: dir, accept: accept}.changeIntactState(replay)
		if rebuilt.LostEntries > 0 {
			if _, err := keepReplacedState(dir); err != nil {
				return fmt.Errorf("keep the damaged state: %w", err)
			}
		}
	}

	// Never overwrite a state that has already been set aside, whether it comes from an earlier Rejoin or has just been
	// rebuilt.
	if datadir.HasFormer(dir) {
		err = os.Remove(statePath)
	} else {
		err = disk.Rename(statePath, filepath.Join(dir, datadir.FormerFile))
	}
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		return fmt.Errorf("move the old state aside: %w", err)
	}

	return cluster.Forget(dir)
}

package repair

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"pier/cluster"
	"pier/cmd/pier/datadir"
	"pier/fsm"
	"pier/internal/boltfile"
	"pier/internal/disk"
	"pier/internal/model"
)

// Survivor describes the state on a stopped node's disk, for choosing the node to recover a cluster from. The node with
// the highest Raft Term has the newest state. If several nodes have the same Term, the highest Entry breaks the tie.
type Survivor struct {
	Term  uint64    `json:"term"`
	Entry uint64    `json:"entry"` // index of the last log entry
	Time  time.Time `json:"time"`
	fsm.Counts
	// Cache and NonVoter report whether the node ran with --capacity 0 and --voter=false, respectively. The only
	// member of a cluster can't start with either flag.
	Cache    bool `json:"cache,omitempty"`
	NonVoter bool `json:"non_voter,omitempty"`
	// Forced is true if the state doesn't match its checksum, so that any tag or permission may have changed.
	Forced bool `json:"forced,omitempty"`
	// LeftOut holds an error message for each entry of the Raft log that Recover couldn't apply.
	LeftOut []string `json:"left_out,omitempty"`
}

// Examine describes the state on a stopped node's disk, so that an administrator can choose the best node to recover
// from. Unlike Recover, Examine doesn't change the node's cluster membership. It returns the same errors as Recover.
func Examine(dir string, force bool) (Survivor, error) {
	return withState(dir, force, func(string, *fsm.Machine) error { return nil })
}

// Recover makes a stopped node the only member of a new cluster, and keeps all the data on its disk. If Rejoin has
// reset the node and it hasn't joined a cluster since, Recover brings back the state from before the reset.
//
// Recover fails if it can't lock the data directory; see datadir.LockStopped. It returns a *boltfile.DamagedError if
// the state is damaged and can't be rebuilt from the Raft log. With force, it then accepts a state whose only
// known fault is its checksum.
func Recover(dir string, force bool) (Survivor, error) {
	return withState(dir, force, func(dir string, state *fsm.Machine) error {
		if !datadir.HasFormer(dir) {
			return cluster.Recover(dir, state)
		}

		// The Raft log on disk doesn't belong to the state that was set aside, so discard the log instead of applying
		// it.
		if err := cluster.Forget(dir); err != nil {
			return err
		}
		if err := cluster.Recover(dir, state); err != nil {
			return err
		}

		return disk.Rename(filepath.Join(dir, datadir.FormerFile), filepath.Join(dir, datadir.StateFile))
	})
}

// changeFunc modifies an open state, which belongs to the data directory dir.
type changeFunc func(dir string, state *fsm.Machine) error

// withState locks a data directory and calls change with the node's state. With force, a state that doesn't match its
// checksum is the last resort.
func withState(dir string, force bool, change changeFunc) (_ Survivor, err error) {
	unlock, err := datadir.LockStopped(dir)
	if err != nil {
		return Survivor{}, err
	}
	defer func() { err = errors.Join(err, unlock()) }()

	survivor, err := changeIntactState(dir, change)
	if !errors.Is(err, fsm.ErrChecksum) {
		return survivor, err
	}
	if !force {
		return survivor, fmt.Errorf("%w; if no intact copy exists, add --force", err)
	}

	name := datadir.StateFile
	if datadir.HasFormer(dir) {
		name = datadir.FormerFile
	}

	return changeState(dir, fsm.Config{Path: filepath.Join(dir, name), IgnoreChecksum: true}, change)
}

// changeIntactState prefers the state that Rejoin set aside, if there is one. If the state file is missing or damaged,
// it tries to rebuild the state from the Raft log.
func changeIntactState(dir string, change changeFunc) (Survivor, error) {
	var rebuilt Survivor
	if !datadir.HasFormer(dir) {
		survivor, err := changeCurrentState(dir, change)
		if err == nil {
			return survivor, nil
		}

		rebuilt, err = rebuildState(dir, err)
		if err != nil {
			return survivor, err
		}
	}

	survivor, err := changeState(dir, fsm.Config{Path: filepath.Join(dir, datadir.FormerFile)}, change)
	survivor.LeftOut = rebuilt.LeftOut // No log is applied to a state that has been set aside.
	return survivor, err
}

// rebuildState replays the Raft log into a new state, which it saves as datadir.FormerFile. This works only if the log
// still contains every change ever made, which is the case only in small registries.
//
// cause is the error from using the state file. Unless it says that the file is damaged or missing, rebuildState does
// nothing and returns cause.
func rebuildState(dir string, cause error) (Survivor, error) {
	_, damaged := errors.AsType[*boltfile.DamagedError](cause)
	if !damaged && !errors.Is(cause, os.ErrNotExist) {
		return Survivor{}, cause
	}

	tempPath := filepath.Join(dir, datadir.StateFile+".rebuilt")
	_ = os.Remove(tempPath) // An interrupted attempt may have left this file behind.
	defer func() { _ = os.Remove(tempPath) }()

	rebuilt, err := changeState(dir, fsm.Config{Path: tempPath}, func(dir string, state *fsm.Machine) error {
		if err := cluster.Replay(dir, state); err != nil {
			return err
		}
		if state.AppliedIndex() == 0 {
			return errors.New("the raft log is missing, damaged or empty")
		}
		return nil
	})
	if err != nil {
		return rebuilt, fmt.Errorf("%w, and can't be rebuilt: %w; recover from another node, or restore a backup",
			cause, err)
	}

	return rebuilt, disk.Rename(tempPath, filepath.Join(dir, datadir.FormerFile))
}

// changeCurrentState calls changeState for datadir.StateFile. It returns os.ErrNotExist instead of creating the file.
func changeCurrentState(dir string, change changeFunc) (Survivor, error) {
	if err := datadir.CheckStateExists(dir); err != nil {
		return Survivor{}, err
	}

	return changeState(dir, fsm.Config{Path: filepath.Join(dir, datadir.StateFile)}, change)
}

// changeState opens or creates the state file of cfg, calls change, and describes the resulting state.
func changeState(dir string, cfg fsm.Config, change changeFunc) (_ Survivor, err error) {
	var fatalErr error
	var leftOut []string
	cfg.Fatal = func(err error) { fatalErr = err }
	cfg.LeaveOut = func(err error) { leftOut = append(leftOut, err.Error()) }

	state, err := fsm.Open(cfg)
	if err != nil {
		return Survivor{}, err
	}
	defer func() { err = errors.Join(err, state.Close()) }()

	if cfg.IgnoreChecksum {
		// Check leaves out the users and permissions, without which a node can serve nobody.
		_, accessErr := state.Access()
		if err := errors.Join(accessErr, state.Check()); err != nil {
			return Survivor{}, fmt.Errorf("even --force can't accept %s, because its records are inconsistent: %w; %s",
				cfg.Path, err, model.DamagedStateRunbook)
		}
	}

	// Read the node's ID and the member records first, because the change may replace them. The error is ignored so
	// that damaged records don't prevent a recovery.
	id := cluster.StoredID(dir)
	nodes, _ := state.Nodes()

	if err := change(dir, state); err != nil {
		return Survivor{}, errors.Join(err, fatalErr)
	}

	term, entryErr := state.Term()
	entry := state.AppliedIndex()
	if filepath.Base(cfg.Path) == datadir.StateFile {
		// The Raft log may have newer entries, but they count only for the current state file, not for a state that was
		// set aside.
		term, entry, entryErr = cluster.LastEntry(dir, state)
	}

	counts, countErr := state.Counts()
	lastChange, timeErr := state.Time()

	survivor := Survivor{Term: term, Entry: entry, Time: lastChange, Counts: counts, LeftOut: leftOut}
	survivor.Forced = cfg.IgnoreChecksum
	for _, n := range nodes {
		if n.ID == id {
			survivor.Cache = n.Capacity == 0
			survivor.NonVoter = n.NonVoter
		}
	}

	return survivor, errors.Join(entryErr, countErr, timeErr)
}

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
)

// Survivor describes the state on a stopped node's disk. The node with the highest Term has the newest state. If
// several nodes have this Term, it is the node with the highest Entry.
type Survivor struct {
	Term  uint64    `json:"term"`
	Entry uint64    `json:"entry"` // index of the last log entry
	Time  time.Time `json:"time"`
	fsm.Counts
	// Cache and NonVoter say that the node ran with --capacity 0 and --voter=false. A node that is alone refuses both.
	Cache    bool `json:"cache,omitempty"`
	NonVoter bool `json:"non_voter,omitempty"`
	// LeftOut has an error for each change in the log that Recover couldn't apply.
	LeftOut []string `json:"left_out,omitempty"`
}

// Examine describes the state on a stopped node's disk, to find the node with the newest state. The node can be started
// in its cluster afterwards. Examine returns the same errors as Recover.
func Examine(dir string) (Survivor, error) {
	return withState(dir, func(string, *fsm.State) error { return nil })
}

// Recover makes a stopped node the only member of a new cluster, with all that its disk has. If the node hasn't joined
// a cluster since Rejoin, Recover undoes Rejoin. It returns the errors of datadir.LockStopped, and a
// *boltfile.DamagedError if the state is damaged and can't be rebuilt from the log.
func Recover(dir string) (Survivor, error) {
	return withState(dir, func(dir string, state *fsm.State) error {
		if !datadir.HasFormer(dir) {
			return cluster.Recover(dir, state)
		}
		err := cluster.Forget(dir) // the log doesn't belong to this state
		if err == nil {
			err = cluster.Recover(dir, state)
		}
		if err == nil {
			err = disk.Rename(filepath.Join(dir, datadir.FormerFile), filepath.Join(dir, datadir.StateFile))
		}
		return err
	})
}

type changeFunc func(dir string, state *fsm.State) error

// withState locks a data directory and changes its state.
func withState(dir string, change changeFunc) (out Survivor, err error) {
	unlock, err := datadir.LockStopped(dir)
	if err != nil {
		return out, err
	}
	defer func() { err = errors.Join(err, unlock()) }()
	if !datadir.HasFormer(dir) {
		state := filepath.Join(dir, datadir.StateFile)
		if _, err = os.Stat(state); err == nil {
			out, err = changeState(dir, state, change)
		}
		if err == nil {
			return out, nil
		}
		if err := rebuildState(dir, err); err != nil {
			return out, err
		}
	}
	return changeState(dir, filepath.Join(dir, datadir.FormerFile), change)
}

// rebuildState makes datadir.FormerFile from the Raft log if err says that the state is damaged or missing. This needs
// a log with all changes ever made, which only a small registry has. Otherwise it returns an error.
func rebuildState(dir string, err error) error {
	if _, damaged := errors.AsType[*boltfile.DamagedError](err); !damaged && !errors.Is(err, os.ErrNotExist) {
		return err
	}
	fresh := filepath.Join(dir, datadir.StateFile+".rebuilt")
	defer func() { _ = os.Remove(fresh) }()
	_ = os.Remove(fresh) // an interrupted call may have left it
	_, failed := changeState(dir, fresh, func(dir string, state *fsm.State) error {
		err := cluster.Replay(dir, state)
		if err == nil && state.AppliedIndex() == 0 {
			err = errors.New("the raft log is missing, damaged or empty")
		}
		return err
	})
	if failed != nil {
		return fmt.Errorf("%w, and can't be rebuilt: %w; use another survivor or a backup", err, failed)
	}
	return disk.Rename(fresh, filepath.Join(dir, datadir.FormerFile))
}

func changeState(dir, path string, change changeFunc) (out Survivor, err error) {
	var fatal error
	var leftOut []string
	state, err := fsm.Open(fsm.Config{
		Path: path, Fatal: func(err error) { fatal = err },
		LeaveOut: func(err error) { leftOut = append(leftOut, err.Error()) },
	})
	if err != nil {
		return out, err
	}
	defer func() { err = errors.Join(err, state.Close()) }()
	id := cluster.StoredID(dir) // before the change, which may replace the ID and the records
	nodes, _ := state.Nodes()   // damaged records must not prevent a recovery
	if err := change(dir, state); err != nil {
		return out, errors.Join(err, fatal)
	}
	term, entryErr := state.Term()
	entry := state.AppliedIndex()
	if filepath.Base(path) == datadir.StateFile { // the log doesn't belong to any other state
		term, entry, entryErr = cluster.LastEntry(dir, state)
	}
	counts, countErr := state.Counts()
	last, timeErr := state.Time()
	out = Survivor{Term: term, Entry: entry, Time: last, Counts: counts, LeftOut: leftOut}
	for _, n := range nodes {
		if n.ID == id {
			out.Cache, out.NonVoter = n.Capacity == 0, n.NonVoter
		}
	}
	return out, errors.Join(entryErr, countErr, timeErr)
}

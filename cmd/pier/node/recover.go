package node

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"
	"time"

	"pier/cluster"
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
	// LeftOut has an error for each change in the log that Recover couldn't apply.
	LeftOut []string `json:"left_out,omitempty"`
}

// Examine describes the state on a stopped node's disk, to find the node with the newest state. The node can be started
// in its cluster afterwards.
func Examine(dir string) (Survivor, error) {
	return withState(dir, func(string, cluster.DetachedState) error { return nil })
}

// Recover makes a stopped node the only member of a new cluster, with all that its disk has. If the node hasn't joined
// a cluster since Rejoin, Recover undoes Rejoin.
func Recover(dir string) (Survivor, error) {
	return withState(dir, func(dir string, state cluster.DetachedState) error {
		if !hasFormer(dir) {
			return cluster.Recover(dir, state)
		}
		err := cluster.Forget(dir) // the log doesn't belong to this state
		if err == nil {
			err = cluster.Recover(dir, state)
		}
		if err == nil {
			err = disk.Rename(filepath.Join(dir, formerFile), filepath.Join(dir, stateFile))
		}
		return err
	})
}

// formerFile is the state that a node had before Rejoin. It is kept until the node has received a cluster's state. If
// no other node has its images, Recover can restore them from this file.
const formerFile = "state.former"

func hasFormer(dir string) bool {
	_, err := os.Stat(filepath.Join(dir, formerFile))
	return err == nil
}

// formerRegistry reports whether a node had images and users before Rejoin, and returns the ID of its cluster then. If
// the former state can't be read, it reports none.
func formerRegistry(dir string) (images, users bool, clusterID string) {
	if !hasFormer(dir) {
		return false, false, ""
	}
	former, err := fsm.Open(fsm.Config{Path: filepath.Join(dir, formerFile)})
	if err != nil {
		return false, false, ""
	}
	defer func() { _ = former.Close() }()
	images, users, _ = has(former)
	clusterID, _ = former.Setting(fsm.SettingClusterID)
	return images, users, clusterID
}

type changeFunc func(dir string, state cluster.DetachedState) error

// withState locks a data directory and changes its state.
func withState(dir string, change changeFunc) (out Survivor, err error) {
	lock, err := lockExisting(dir, "blobs")
	if err != nil {
		return out, err
	}
	defer func() { err = errors.Join(err, keepOwner(dir), lock.Close()) }()
	if !hasFormer(dir) {
		state := filepath.Join(dir, stateFile)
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
	return changeState(dir, filepath.Join(dir, formerFile), change)
}

// rebuildState makes formerFile from the Raft log if err says that the state is damaged or missing. This needs a log
// with all changes ever made, which only a small registry has. Otherwise it returns an error.
func rebuildState(dir string, err error) error {
	if _, damaged := errors.AsType[*boltfile.DamagedError](err); !damaged && !errors.Is(err, os.ErrNotExist) {
		return err
	}
	fresh := filepath.Join(dir, stateFile+".rebuilt")
	defer func() { _ = os.Remove(fresh) }()
	_ = os.Remove(fresh) // an interrupted call may have left it
	_, failed := changeState(dir, fresh, func(dir string, state cluster.DetachedState) error {
		err := cluster.Replay(dir, state)
		if err == nil && state.AppliedIndex() == 0 {
			err = errors.New("the raft log is missing, damaged or empty")
		}
		return err
	})
	if failed != nil {
		return fmt.Errorf("%w, and can't be rebuilt: %w; use another survivor or a backup", err, failed)
	}
	return disk.Rename(fresh, filepath.Join(dir, formerFile))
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
	if err := change(dir, state); err != nil {
		return out, errors.Join(err, fatal)
	}
	term, entryErr := state.Term()
	entry := state.AppliedIndex()
	if filepath.Base(path) == stateFile { // the log doesn't belong to any other state
		term, entry, entryErr = cluster.LastEntry(dir, state)
	}
	counts, countErr := state.Counts()
	last, timeErr := state.Time()
	out = Survivor{Term: term, Entry: entry, Time: last, Counts: counts, LeftOut: leftOut}
	return out, errors.Join(entryErr, countErr, timeErr)
}

// keepOwner makes the owner of a data directory the owner of all files in it. Root may have run a command that created
// files, but the node runs as another user.
func keepOwner(dir string) error {
	info, err := os.Stat(dir)
	if err != nil {
		return err
	}
	owner, ok := info.Sys().(*syscall.Stat_t)
	if !ok || os.Geteuid() != 0 || owner.Uid == 0 {
		return nil
	}
	root, err := os.OpenRoot(dir) // so that a link made meanwhile can't lead to files elsewhere
	if err != nil {
		return err
	}
	defer func() { _ = root.Close() }()
	return fs.WalkDir(root.FS(), ".", func(path string, _ fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		return root.Lchown(path, int(owner.Uid), int(owner.Gid))
	})
}

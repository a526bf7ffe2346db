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
	// These are the totals of the state. Bytes is the size of all blobs.
	Repositories uint64 `json:"repositories"`
	Manifests    uint64 `json:"manifests"`
	Tags         uint64 `json:"tags"`
	Blobs        uint64 `json:"blobs"`
	Bytes        int64  `json:"bytes"`
	// Cache and NonVoter report whether the node ran with --capacity 0 and --voter=false, respectively. The only
	// member of a cluster can't start with either flag.
	Cache    bool `json:"cache,omitempty"`
	NonVoter bool `json:"non_voter,omitempty"`
	// Forced is true if the state doesn't match its checksum, so that any tag or permission may have changed.
	Forced bool `json:"forced,omitempty"`
	// LostEntries is how many log entries the node had beyond the end of a rebuilt state.
	LostEntries uint64 `json:"lost_entries,omitempty"`
	// KeptFile is the new path of the state file that Recover has replaced, if any.
	KeptFile string `json:"kept_file,omitempty"`
	// LeftOut holds an error message for each entry of the Raft log that Recover couldn't apply.
	LeftOut []string `json:"left_out,omitempty"`
}

// Accept says which faults the operator accepts in a recovered state.
type Accept struct {
	// WrongChecksum accepts a state whose only known fault is its checksum, if the log can't rebuild it.
	WrongChecksum bool
	// OlderState accepts a rebuilt state that ends before the damaged one did.
	OlderState bool
}

// Examine describes the state on a stopped node's disk, so that an administrator can choose the best node to recover
// from. It is a dry run of Recover, which leaves no files behind, and returns the same errors.
func Examine(dir string, accept Accept) (Survivor, error) {
	return recovery{dir: dir, accept: accept, isDryRun: true}.withState(func(string, *fsm.Machine) error { return nil })
}

// Recover makes a stopped node the only member of a new cluster, and keeps all the data on its disk. If Rejoin has
// reset the node and it hasn't joined a cluster since, Recover brings back the state from before the reset.
//
// Recover fails if it can't lock the data directory; see datadir.LockStopped. It returns a *boltfile.DamagedError if
// the state is damaged and can't be rebuilt completely from the Raft log, unless accept allows that.
func Recover(dir string, accept Accept) (Survivor, error) {
	var keptFile string
	survivor, err := recovery{dir: dir, accept: accept}.withState(func(dir string, state *fsm.Machine) (err error) {
		if !datadir.HasFormer(dir) {
			return cluster.Recover(dir, state)
		}

		keptFile, err = keepReplacedState(dir)
		if err != nil {
			return err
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

	survivor.KeptFile = keptFile
	return survivor, err
}

// keepReplacedState gives the state file an unused name, and returns its new path. It returns "" if the file is missing
// or holds no data, as on a node that has failed to rejoin.
func keepReplacedState(dir string) (string, error) {
	path := filepath.Join(dir, datadir.StateFile)
	if errors.Is(datadir.CheckStateExists(dir), os.ErrNotExist) || contentsOfFile(path).Empty() {
		return "", nil
	}

	kept := path + boltfile.DamagedSuffix
	for number := 2; ; number++ {
		if _, err := os.Lstat(kept); err != nil {
			return kept, disk.Rename(path, kept)
		}
		kept = fmt.Sprintf("%s.%d%s", path, number, boltfile.DamagedSuffix)
	}
}

// changeFunc modifies an open state, which belongs to the data directory dir.
type changeFunc func(dir string, state *fsm.Machine) error

// recovery finds the best state in a data directory.
type recovery struct {
	dir    string
	accept Accept
	// isDryRun discards a rebuilt state, which otherwise becomes datadir.FormerFile.
	isDryRun bool
}

// withState locks the data directory and calls change with the node's state. A state that doesn't match its checksum is
// the last resort.
func (r recovery) withState(change changeFunc) (_ Survivor, err error) {
	unlock, err := datadir.LockStopped(r.dir)
	if err != nil {
		return Survivor{}, err
	}
	defer func() { err = errors.Join(err, unlock()) }()

	survivor, err := r.changeIntactState(change)
	if !errors.Is(err, fsm.ErrChecksum) {
		return survivor, err
	}
	if !r.accept.WrongChecksum {
		return survivor, fmt.Errorf("%w; if no intact copy exists, add --force to go on with the damaged state", err)
	}

	name := datadir.StateFile
	if datadir.HasFormer(r.dir) {
		name = datadir.FormerFile
	}

	return changeState(r.dir, fsm.Config{Path: filepath.Join(r.dir, name), IgnoreChecksum: true}, change)
}

// changeIntactState prefers the state that Rejoin set aside, if there is one. If the state file is missing or damaged,
// it tries to rebuild the state from the Raft log.
func (r recovery) changeIntactState(change changeFunc) (Survivor, error) {
	formerPath := filepath.Join(r.dir, datadir.FormerFile)
	if datadir.HasFormer(r.dir) {
		return changeState(r.dir, fsm.Config{Path: formerPath}, change)
	}

	survivor, cause := changeCurrentState(r.dir, change)
	if _, isDamaged := errors.AsType[*boltfile.DamagedError](cause); !isDamaged && !errors.Is(cause, os.ErrNotExist) {
		return survivor, cause
	}

	path := filepath.Join(r.dir, datadir.StateFile+".rebuilt")
	removeState(path) // An interrupted attempt may have left this file behind.
	defer removeState(path)

	rebuilt, err := r.rebuildState(path)
	if err != nil {
		return survivor, fmt.Errorf("%w, and can't be rebuilt: %w; recover from another node, or restore a backup",
			cause, err)
	}

	if !r.isDryRun {
		if err := disk.Rename(path, formerPath); err != nil {
			return survivor, err
		}
		path = formerPath
	}

	survivor, err = changeState(r.dir, fsm.Config{Path: path}, change)
	survivor.LeftOut = rebuilt.LeftOut // No log is applied to a state that has been set aside.
	survivor.LostEntries = rebuilt.LostEntries
	return survivor, err
}

func removeState(path string) {
	_ = os.Remove(path)
	_ = os.Remove(path + boltfile.MarkerSuffix)
}

// rebuildState replays the Raft log into a new state at path. This works only if the log still contains every change
// ever made, which is the case only in small registries.
func (r recovery) rebuildState(path string) (Survivor, error) {
	var reached uint64
	rebuilt, err := changeState(r.dir, fsm.Config{Path: path}, func(dir string, state *fsm.Machine) (err error) {
		if err := cluster.Replay(dir, state); err != nil {
			return err
		}
		if state.AppliedIndex() == 0 {
			return errors.New("the raft log is missing, damaged or empty")
		}

		_, reached, err = cluster.LastEntry(dir, state)
		return err
	})
	if err != nil {
		return rebuilt, err
	}

	// A state that can't say where it ended has probably applied the whole log.
	end := fsm.ReadAppliedIndex(filepath.Join(r.dir, datadir.StateFile))
	if end == 0 {
		if end, err = cluster.LogEnd(r.dir); err != nil {
			return rebuilt, err
		}
	}

	rebuilt.LostEntries = end - min(reached, end)
	if rebuilt.LostEntries > 0 && !r.accept.OlderState {
		return rebuilt, fmt.Errorf("the raft log is intact only up to entry %d of %d (--accept-older gives up "+
			"all changes after %s)", reached, end, rebuilt.Time.UTC().Format(time.RFC3339))
	}
	return rebuilt, nil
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

	survivor := Survivor{
		Term:         term,
		Entry:        entry,
		Time:         lastChange,
		Repositories: counts.Repositories,
		Manifests:    counts.Manifests,
		Tags:         counts.Tags,
		Blobs:        counts.Blobs,
		Bytes:        counts.Bytes,
		Forced:       cfg.IgnoreChecksum,
		LeftOut:      leftOut,
	}
	for _, n := range nodes {
		if n.ID == id {
			survivor.Cache = n.Capacity == 0
			survivor.NonVoter = n.NonVoter
		}
	}

	return survivor, errors.Join(entryErr, countErr, timeErr)
}

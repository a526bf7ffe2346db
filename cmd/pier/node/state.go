package node

import (
	"cmp"
	"context"
	"errors"
	"io"
	"path/filepath"
	"time"

	"pier/cluster"
	"pier/cmd/pier/datadir"
	"pier/fsm"
	"pier/internal/boltfile"
	"pier/internal/wait"
)

// A damaged state is never changed in place. The node saves an intact node's state next to it, and switches files when
// it starts again, so that no cache keeps anything that came from the damaged file.

const (
	// stateCheckDelay is how long a node serves clients before it begins a deferred check of its state file, so that the
	// check doesn't compete with the start.
	stateCheckDelay = 500 * time.Millisecond
	// stateCheckInterval is how often a running node checks its whole state file.
	stateCheckInterval = time.Hour
	// panicCheckRest is how many times as long as a check took a node waits before a panic may cause the next one. A
	// client that repeats a request with a bug must not keep the node reading its whole state.
	panicCheckRest = 20
	// maxRepairBackoff limits the delay between attempts to get an intact state.
	maxRepairBackoff = 30 * time.Second
)

func (p *parts) statePath() string { return filepath.Join(p.cfg.DataDir, datadir.StateFile) }

func (p *parts) stageRepair(snapshot io.Reader) error {
	return fsm.StageRepair(p.statePath(), snapshot)
}

// openState opens the state file. If the file is damaged, openState replaces it with an intact node's state. If that
// isn't possible now, it opens the damaged file for queries only, and repairState keeps trying.
func (p *parts) openState(ctx context.Context, n *Node) error {
	p.stateStopped = make(chan error, 1)

	damage := n.knownDamage
	if damage == nil {
		damage = p.openStateFile(n, nil)
		if _, isDamaged := errors.AsType[*boltfile.DamagedError](damage); !isDamaged {
			return damage
		}
	}

	p.opts.Logger.Error("this node's state is damaged", "err", damage, "next", "asking the other nodes for theirs")

	// Don't start Raft first, because the damaged record may be the one that lists the members.
	secrets, err := loadSecrets(p.cfg, true)
	if err != nil {
		return errors.Join(damage, err)
	}

	applied := fsm.ReadAppliedIndex(p.statePath())
	err = cluster.FetchState(ctx, p.clusterConfig(n, secrets, nil), applied, p.stageRepair)
	if ctx.Err() != nil {
		return ctx.Err()
	}
	if err != nil {
		p.opts.Logger.Warn("can't repair the damaged state", "err", err)
		return p.openStateFile(n, damage)
	}

	return p.openStateFile(n, nil)
}

// openStateFile installs a repair if one is waiting, and opens the state. See fsm.Config for knownDamage.
func (p *parts) openStateFile(n *Node, knownDamage error) (err error) {
	data := p.disks.data
	hasSpace := data.space.Check(0) == nil

	p.stateRepaired, err = fsm.InstallRepair(p.statePath(), hasSpace)
	if err != nil {
		return err
	}
	if p.stateRepaired {
		p.opts.Logger.Warn("replaced the damaged state with an intact node's state", "kept_damaged_file", hasSpace)
	}

	onStop := func(cause error) {
		if errors.Is(cause, fsm.ErrUnreadable) {
			n.end(cause) // Only a new process can open the file again, and repair it.
			return
		}
		p.stateStopped <- cause
	}

	p.state, err = fsm.Open(fsm.Config{
		Path:     p.statePath(),
		Disk:     data.disk,
		Fatal:    onStop,
		MakeRoom: data.space.MakeRoom,
		Logger:   p.opts.Logger,

		QueryPanicked:  func() { p.queryPanicked.Store(true) },
		KnownDamage:    knownDamage,
		DeferCheckSize: p.opts.DeferCheckSize,
		DiskStats:      data.space.Stat,
	})
	return err
}

// checkState checks the state file after the start, and then every hour until ctx is canceled. It always returns nil,
// because the state logs its own damage, and repairState reacts to it.
func (p *parts) checkState(ctx context.Context) error {
	if !p.state.Checked() && p.state.Damage() == nil {
		p.opts.Logger.Info("checking the state file in the background")
		timer := time.AfterFunc(stateCheckDelay, p.state.StartCheck)
		defer timer.Stop()

		if err := p.state.WaitChecked(ctx); err == nil {
			p.opts.Logger.Info("the state file is intact")
		}
	}

	// The checksum leaves out the manifests' bodies. Repairing them takes contact with the other nodes.
	checkManifests := func() { _, _ = p.images.Manifests.Check(ctx) }
	select {
	case <-ctx.Done():
	case <-p.cluster.Ready():
		checkManifests()
	}

	wait.Every(ctx, cmp.Or(p.opts.Hour, stateCheckInterval), func() {
		if err := p.state.Verify(ctx); err == nil {
			checkManifests()
		}
	})
	return nil
}

// scrubState is the scrub's check of the state, and returns the number of damaged manifests. Unlike checkState, it also
// checks that the records agree with each other. A contradiction is only reported, because a bug would cause the same
// one on all nodes.
func (p *parts) scrubState(ctx context.Context) (int64, error) {
	if err := p.state.Verify(ctx); err != nil {
		return 0, err
	}

	damaged, err := p.images.Manifests.Check(ctx)
	if err != nil {
		return damaged, err
	}

	return damaged, p.state.CheckContext(ctx, func(_, _ int64) {})
}

// awaitDamage returns nil once the state is damaged. It returns the state's error if the node has to exit, or the
// context's error.
//
// A command or a query that fails may have tripped over damage before a check found it, so awaitDamage checks the file.
// If the file is intact, the failure is a bug, and neither a repair nor a restart would help.
func (p *parts) awaitDamage(ctx context.Context) error {
	var nextCheck time.Time

	for p.state.Damage() == nil {
		select {
		case <-ctx.Done():
			return ctx.Err()

		case now := <-time.After(time.Second):
			if now.After(nextCheck) && p.queryPanicked.Swap(false) {
				_ = p.state.Verify(ctx)
				nextCheck = time.Now().Add(panicCheckRest * time.Since(now))
			}

		case cause := <-p.stateStopped:
			_ = p.state.Verify(ctx)
			if _, needsManifest := errors.AsType[*fsm.DamagedManifestError](cause); needsManifest {
				p.state.MarkDamaged(cause)
			}

			if p.state.Halted() == nil {
				return cause
			}
		}
	}

	return nil
}

// repairState waits until the state is damaged, and then tries to get an intact state. It returns ErrRestart once it
// has one, or the error of awaitDamage.
func (p *parts) repairState(ctx context.Context) error {
	if err := p.awaitDamage(ctx); err != nil {
		return err
	}

	err := wait.Backoff{First: time.Second, Longest: maxRepairBackoff}.Retry(ctx, func() bool {
		err := p.cluster.FetchState(ctx, p.stageRepair)
		if err != nil {
			p.opts.Logger.Warn("can't repair the damaged state", "err", err)
		}
		return err == nil
	})

	return cmp.Or(err, ErrRestart)
}

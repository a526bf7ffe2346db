package node

import (
	"cmp"
	"context"
	"errors"
	"os"
	"path/filepath"
	"sync/atomic"
	"time"

	"pier/cmd/pier/datadir"
	"pier/internal/disk"
	"pier/internal/model"
	"pier/internal/wait"
)

// This file decides when automation may stop the next node, which /readyz?for=restart reports (promise P30).
//
// A node is ready once it has caught up, however long that takes. Kubernetes also routes clients by that probe, so
// there is one exception: a node stands in if the others have no majority, or are catching up too.
//
// The exception doesn't apply to a node that is behind: one that started with an empty disk, or lacked blobs while all
// other nodes had caught up. Such a node also waits for the replicas that other nodes must make. A file records that
// the node is behind, so that a restart changes nothing.

const (
	// standInDelay is how long the other nodes must have been unable to spare this one before it stands in.
	standInDelay = time.Minute

	// usualCatchUp is how long a node that lacks no blobs waits before it asks how the others are doing. It keeps an
	// ordinary restart from sending requests to every member.
	usualCatchUp = 10 * time.Second
)

// catchUp is a node's progress since its start.
type catchUp struct {
	// done stays set, because another node's failure must not take this one out of service.
	done atomic.Bool
	// behind is set while datadir.BehindFile exists.
	behind atomic.Bool
	// spared is when the other nodes last served the clients without this one, or else when this node started.
	spared atomic.Pointer[time.Time]
	// replicas is what the cluster's status last said about the replicas that this node waits for.
	replicas atomic.Pointer[error]
}

// beginCatchUp continues where the previous start left off. isEmpty says that the node's state or blob store is new.
func (p *parts) beginCatchUp(isEmpty bool) error {
	p.catchUp.spared.Store(new(time.Now()))
	p.catchUp.replicas.Store(new(errors.New("this node is still counting the replicas")))

	if isEmpty && p.disks.capacity > 0 {
		return p.markBehind()
	}

	_, err := os.Stat(p.behindFile())
	p.catchUp.behind.Store(!errors.Is(err, os.ErrNotExist))
	return nil
}

func (p *parts) behindFile() string { return filepath.Join(p.cfg.DataDir, datadir.BehindFile) }

func (p *parts) markBehind() error {
	p.catchUp.behind.Store(true)
	return disk.WriteFile(p.behindFile(), func(*os.File) error { return nil })
}

// checkRestart returns nil if this node has caught up or stands in. Otherwise, the error says what it is waiting for.
func (p *parts) checkRestart() error {
	standsIn := !p.catchUp.behind.Load() && time.Since(*p.catchUp.spared.Load()) >= standInDelay
	if standsIn {
		return nil
	}

	return p.checkCaughtUp()
}

// checkCaughtUp returns nil once this node has caught up, and records that. It doesn't wait for other nodes.
func (p *parts) checkCaughtUp() error {
	if p.catchUp.done.Load() {
		return nil
	}

	if err := p.checkOwnProgress(); err != nil {
		return err
	}

	counts, err := p.state.Counts()
	if err != nil {
		return err
	}

	isBehind := p.catchUp.behind.Load()
	needsStatus := counts.Blobs > 0 && (isBehind || p.lacksBlobs())
	if err := *p.catchUp.replicas.Load(); err != nil && needsStatus {
		return err
	}

	if isBehind {
		// If the file stays, the next start is only more careful than it has to be.
		_ = os.Remove(p.behindFile())
		_ = disk.SyncDir(p.cfg.DataDir)
	}

	p.catchUp.done.Store(true)
	return nil
}

// checkOwnProgress returns nil if this node's state is current, it votes if it should, and it has no more blobs to
// fetch for the moment.
func (p *parts) checkOwnProgress() error {
	if err := p.cluster.CheckRejoined(); err != nil {
		return err
	}

	// A rolling restart must not stop the next node while this one may still turn out to be damaged.
	if !p.state.Checked() {
		return errors.New("this node is still checking its state file")
	}

	return p.blobs.CheckCaughtUp()
}

// lacksBlobs reports whether this node lacks any blobs other than the latest uploads.
func (p *parts) lacksBlobs() bool { return p.blobs.Stats().OldestMissing > model.UploadGrace }

// followCatchUp runs until this node has caught up, and logs what it is waiting for.
func (p *parts) followCatchUp(ctx context.Context) error {
	nextLog := time.Now().Add(usualCatchUp)

	return wait.Backoff(ctx, 100*time.Millisecond, 2*time.Second, func() bool {
		if p.checkCaughtUp() == nil {
			return true
		}

		p.consultMembers(ctx)

		if err := p.checkRestart(); err != nil && time.Now().After(nextLog) {
			p.opts.Logger.Info("not ready for the next restart yet", "reason", err)
			nextLog = time.Now().Add(time.Minute)
		}
		return p.catchUp.done.Load()
	})
}

// consultMembers updates those parts of p.catchUp that depend on the cluster's status.
func (p *parts) consultMembers(ctx context.Context) {
	// The order matters: the status must be collected after this node has done its own part.
	ownErr := p.checkOwnProgress()
	lacksBlobs := p.lacksBlobs()
	isBehind := p.catchUp.behind.Load()

	isDue := ownErr == nil || !isBehind && (lacksBlobs || time.Since(*p.catchUp.spared.Load()) > usualCatchUp)
	if _, hasLeader := p.cluster.Leader(); !hasLeader || !isDue {
		return
	}

	status, err := p.cluster.Status(ctx)
	if err != nil {
		return
	}

	running, all := status.OthersCaughtUp()
	if running {
		p.catchUp.spared.Store(new(time.Now()))
	}

	if all && lacksBlobs && !isBehind && !p.catchUp.done.Load() {
		if err := p.markBehind(); err != nil {
			p.opts.Logger.Warn("can't record that this node is catching up", "err", err)
		}
	}

	if p.catchUp.behind.Load() {
		ownErr = cmp.Or(ownErr, status.CheckReplicated())
	}
	p.catchUp.replicas.Store(&ownErr)
}

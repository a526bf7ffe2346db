package images

import (
	"context"
	"errors"
	"sync"
	"time"

	"pier/fsm"
	"pier/internal/model"
)

const (
	// maxPulls limits how many pulls wait in memory to be reported. Further pulls are dropped.
	maxPulls = 100_000
	// pullBatch limits how many entries one fsm.Renew command contains.
	pullBatch = 1000
)

// Leases records in the replicated state which content is being used, so that garbage collection and retention policies
// keep it. A lease is the period during which unreferenced content is safe from garbage collection. Renewing a lease
// needs no permission, because it neither removes nor reveals anything. Leases is safe for concurrent use.
type Leases struct {
	state *fsm.State
	log   Log
	pulls pendingPulls
	// reporting is a lock that serializes ReportPulls. Without it, a call could return while a concurrent call is still
	// proposing the pulls that it has taken from the set.
	reporting chan struct{}
}

// ReportPulls writes this node's recent pulls to the replicated state. Images.Run calls it periodically. It is also
// called before the admin API shows pull times, and before the node stops. If Log.Propose fails or ctx ends,
// ReportPulls returns the error and keeps the unreported pulls for the next call.
func (l *Leases) ReportPulls(ctx context.Context) error {
	select {
	case l.reporting <- struct{}{}:
		defer func() { <-l.reporting }()
	case <-ctx.Done():
		return ctx.Err()
	}

	for {
		batch := l.pulls.take()
		if len(batch) == 0 {
			return nil
		}

		if _, err := l.log.Propose(ctx, fsm.Renew{Uses: batch}); err != nil {
			l.pulls.putBack(batch)
			return err
		}
	}
}

// renew postpones the garbage collection of an unreferenced blob or manifest. Call it before telling a client that the
// content exists, because the client will then skip its upload. renew proposes a command at most twice a day for the
// same content, and only for callers that may push.
func (l *Leases) renew(ctx context.Context, caller Caller, use fsm.Use) error {
	expiresSoon, err := l.state.EndsSoon(use.Repo, use.Digest, use.Blob)
	if err != nil {
		return err
	}
	if !expiresSoon || !caller.Permissions.MayPush(use.Repo) {
		return nil
	}

	_, err = l.log.Propose(ctx, fsm.Renew{Uses: []fsm.Use{use}})
	if errors.Is(err, model.ErrUnavailable) {
		return nil // Without a quorum, the client can't finish its push anyway.
	}
	if err != nil {
		return err
	}

	// The content may have been removed just before the renewal, so check that it still exists.
	if use.Blob {
		_, err = l.state.Blob(use.Repo, use.Digest)
	} else {
		_, err = l.state.StatManifest(use.Repo, use.Digest)
	}
	return err
}

// pendingPulls is the set of pulls that haven't been written to the replicated state yet. They are reported in batches,
// because a Raft command for every pull would be too expensive.
type pendingPulls struct {
	// resolution is the precision of a manifest's last pull time, normally a minute. A pull within this interval of the
	// stored time is not recorded.
	resolution time.Duration

	mu      sync.Mutex
	waiting map[fsm.Use]struct{}
}

// record adds a pull to the set, unless the manifest's stored pull time is recent or the set is full.
func (p *pendingPulls) record(repo fsm.Repo, manifest fsm.ManifestInfo) {
	// Use the absolute difference, because a leader with a wrong clock may have stored a time far in the future.
	if time.Since(manifest.Pulled).Abs() < p.resolution {
		return
	}

	p.mu.Lock()
	defer p.mu.Unlock()

	if p.waiting == nil {
		p.waiting = make(map[fsm.Use]struct{})
	}
	if len(p.waiting) < maxPulls {
		p.waiting[fsm.Use{Repo: repo, Digest: manifest.Digest, Pull: true}] = struct{}{}
	}
}

// take removes up to pullBatch pulls from the set and returns them.
func (p *pendingPulls) take() []fsm.Use {
	p.mu.Lock()
	defer p.mu.Unlock()

	var batch []fsm.Use
	for use := range p.waiting {
		if len(batch) == pullBatch {
			break
		}

		batch = append(batch, use)
		delete(p.waiting, use)
	}
	return batch
}

func (p *pendingPulls) putBack(uses []fsm.Use) {
	p.mu.Lock()
	defer p.mu.Unlock()

	for _, use := range uses {
		p.waiting[use] = struct{}{}
	}
}

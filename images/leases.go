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
	pullResolution = time.Minute // a pull this soon after the recorded one isn't reported
	maxPulls       = 100_000     // that wait to be reported
	pullBatch      = 1000        // in one command
)

// Leases tells the state what is in use, so that sweeps and retention policies keep it. That needs no permission, since
// it neither removes nor reveals anything.
type Leases struct {
	state *fsm.State
	log   Log
	pulls pendingPulls
	// reporting is a lock. A report waits for the one before it, which may have taken the pulls that it is meant for.
	reporting chan struct{}
}

// ReportPulls tells the state which manifests were pulled. Images.Run calls it regularly, the admin API before it shows
// the times of pulls, and a node before it stops. After an error, the next call reports the same pulls.
func (l *Leases) ReportPulls(ctx context.Context) error {
	select {
	case l.reporting <- struct{}{}:
		defer func() { <-l.reporting }()
	case <-ctx.Done():
		return ctx.Err()
	}
	for uses := l.pulls.take(); len(uses) > 0; uses = l.pulls.take() {
		if _, err := l.log.Propose(ctx, fsm.Renew{Uses: uses}); err != nil {
			l.pulls.putBack(uses)
			return err
		}
	}
	return nil
}

// renew postpones the removal of a blob or manifest that no image references. It is called before a client learns that
// the content exists, since the client then doesn't upload it again. For the same content, it proposes a command at
// most twice a day.
func (l *Leases) renew(ctx context.Context, caller Caller, use fsm.Use) error {
	soon, err := l.state.EndsSoon(use.Repo, use.Digest, use.Blob)
	if err != nil || !soon || !caller.Rights.MayPush(use.Repo) {
		return err
	}
	_, err = l.log.Propose(ctx, fsm.Renew{Uses: []fsm.Use{use}})
	switch {
	case errors.Is(err, model.ErrUnavailable): // without a quorum, the client can't finish its push anyway
		return nil
	case err == nil && use.Blob: // the latest state may not have it anymore
		_, err = l.state.Blob(use.Repo, use.Digest)
	case err == nil:
		_, err = l.state.StatManifest(use.Repo, use.Digest)
	}
	return err
}

// pendingPulls are the pulls that the state doesn't know yet. They are reported in batches, since a command for each
// pull would cost too much.
type pendingPulls struct {
	mu      sync.Mutex
	waiting map[fsm.Use]struct{}
}

func (p *pendingPulls) record(repo fsm.Repo, m fsm.ManifestInfo) {
	if time.Since(m.Pulled).Abs() < pullResolution { // a leader with a wrong clock may have set Pulled far ahead
		return
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.waiting == nil {
		p.waiting = make(map[fsm.Use]struct{})
	}
	if len(p.waiting) < maxPulls {
		p.waiting[fsm.Use{Repo: repo, Digest: m.Digest, Pull: true}] = struct{}{}
	}
}

// take returns some of the pulls, and forgets them.
func (p *pendingPulls) take() (out []fsm.Use) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for use := range p.waiting {
		if len(out) == pullBatch {
			break
		}
		out = append(out, use)
		delete(p.waiting, use)
	}
	return out
}

func (p *pendingPulls) putBack(uses []fsm.Use) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, use := range uses {
		p.waiting[use] = struct{}{}
	}
}

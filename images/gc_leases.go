package images

import (
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"pier/fsm"
	"pier/images/propose"
	"pier/internal/model"
	"pier/internal/oci"
)

const (
	// gatherTimeout is how long GatherPulls waits for the nodes' reports.
	gatherTimeout = 5 * time.Second
	// pullBatch limits how many entries one fsm.Renew command contains.
	pullBatch = 1000
)

// Leases records in the replicated state which content is being used, so that garbage collection and retention policies
// keep it. A lease is the period during which unreferenced content is safe from garbage collection. Renewing a lease
// needs no permission, because it neither removes nor reveals anything. Leases is safe for concurrent use.
type Leases struct {
	id      model.NodeID
	state   *fsm.State
	log     propose.Log
	pulls   pendingPulls
	request func(context.Context, model.NodeID) error // see Config.RequestPulls
	// reporting is a lock that serializes ReportPulls. Without it, a call could return while a concurrent call is still
	// proposing the pulls that it has taken from the set.
	reporting chan struct{}
}

// ReportPulls writes this node's recent pulls to the replicated state. Images.Run calls it periodically. It is also
// called for GatherPulls, and before the node stops. If Log.Propose fails or ctx ends,
// ReportPulls returns the error and keeps the unreported pulls for the next call.
func (l *Leases) ReportPulls(ctx context.Context) error {
	select {
	case l.reporting <- struct{}{}:
		defer func() { <-l.reporting }()
	case <-ctx.Done():
		return ctx.Err()
	}

	l.pulls.forgetReplaced(l.state)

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

// GatherPulls makes all nodes write their recent pulls to the replicated state, and returns the names of the other
// nodes that haven't done so in time. It fails if this node can't report its own pulls. To see the pulls, the caller
// must then wait for the latest state.
func (l *Leases) GatherPulls(ctx context.Context) (silent []string, err error) {
	return l.gatherPullsExcept(ctx, nil)
}

// gatherPullsExcept is like GatherPulls, but doesn't ask the nodes with the given names.
func (l *Leases) gatherPullsExcept(ctx context.Context, ignored []string) (silent []string, err error) {
	nodes, err := l.state.Nodes()
	if err != nil {
		return nil, err
	}
	nodes = slices.DeleteFunc(nodes, func(node model.Node) bool { return slices.Contains(ignored, node.Name) })

	peerCtx, cancel := context.WithTimeout(ctx, gatherTimeout)
	defer cancel()

	failures := make([]error, len(nodes))
	var requests sync.WaitGroup
	for i, node := range nodes {
		if node.ID != l.id && l.request != nil {
			requests.Go(func() { failures[i] = l.request(peerCtx, node.ID) })
		}
	}

	err = l.ReportPulls(ctx)
	requests.Wait()

	for i, node := range nodes {
		if failures[i] != nil {
			silent = append(silent, node.Name)
		}
	}
	return silent, err
}

// renew postpones the garbage collection of an unreferenced blob or manifest. Call it before telling a client that the
// content exists, because the client will then skip its upload. renew extends a lease at most twice a day for the
// same content, and only for callers that may push. It returns fsm.ErrBlobUnknown if a blob's lease stays too short, so
// that the client uploads the blob.
func (l *Leases) renew(ctx context.Context, caller propose.Caller, use fsm.Use) error {
	expiresSoon, err := l.state.EndsSoon(use.Repo, use.Digest, use.Blob)
	if err != nil {
		return err
	}
	if !expiresSoon || !caller.Permissions.MayPush(use.Repo) {
		return nil
	}

	// Once the quorum is lost, the attempt would only delay each request until it times out.
	if l.log.Leaderless() < propose.ElectionTimeout {
		_, err = l.log.Propose(ctx, fsm.Renew{Uses: []fsm.Use{use}})
		if err != nil && !errors.Is(err, model.ErrUnavailable) {
			return err
		}
	}

	// The content may have been removed just before the renewal, so check that it still exists.
	if use.Blob {
		return l.checkBlobLease(use)
	}

	// A pull by digest must work without a quorum. It renews the manifest's lease later, when it is reported.
	_, err = l.state.StatManifest(use.Repo, use.Digest)
	return err
}

// checkBlobLease returns fsm.ErrBlobUnknown unless a blob exists, and will stay long enough for a push to finish.
func (l *Leases) checkBlobLease(use fsm.Use) error {
	expiresSoon, err := l.state.EndsSoon(use.Repo, use.Digest, true)
	if err != nil {
		return err
	}
	if expiresSoon {
		return fsm.ErrBlobUnknown
	}

	_, err = l.state.Blob(use.Repo, use.Digest)
	return err
}

// pendingPulls is the set of pulls that haven't been written to the replicated state yet. They are reported in batches,
// because a Raft command for every pull would be too expensive. The set has at most one entry for each stored manifest.
type pendingPulls struct {
	// resolution is the precision of a manifest's last pull time, normally a minute. A pull within this interval of the
	// stored time is not recorded.
	resolution time.Duration
	// urgent is set by the pull of a manifest that has no recorded pull in the last hour. Such a pull should be reported
	// soon, because it may be all that protects the manifest, and a crash would lose it.
	urgent atomic.Bool

	mu sync.Mutex
	// waiting holds the tag that a pusher has checked, or "" if the manifest has been used in any other way.
	waiting map[fsm.Use]oci.Tag
}

// record adds a pull to the set, unless the manifest's stored pull time is recent. checked is empty unless the pull is
// only a pusher's check of that tag.
func (p *pendingPulls) record(repo oci.Repo, manifest fsm.ManifestInfo, checked oci.Tag) {
	// Use the absolute difference, because a leader with a wrong clock may have stored a time far in the future.
	age := time.Since(manifest.Pulled).Abs()
	if age < p.resolution {
		return
	}

	p.mu.Lock()
	defer p.mu.Unlock()

	if p.waiting == nil {
		p.waiting = make(map[fsm.Use]oci.Tag)
	}

	use := fsm.Use{Repo: repo, Digest: manifest.Digest, Pull: true}
	if earlier, isWaiting := p.waiting[use]; isWaiting && earlier != checked {
		checked = ""
	}
	p.waiting[use] = checked

	if age > minutesPerHour*p.resolution {
		p.urgent.Store(true)
	}
}

// forgetReplaced removes the pushers' checks of tags that have moved since. A check counts as a pull, because the
// pusher skips its push if the tag already has its image. An image that the pusher has replaced must not stay live.
func (p *pendingPulls) forgetReplaced(state *fsm.State) {
	p.mu.Lock()
	checks := maps.Clone(p.waiting)
	p.mu.Unlock()

	for use, tag := range checks {
		if tag == "" {
			continue
		}
		if current, err := state.ResolveTag(use.Repo, tag); err != nil || current == use.Digest {
			continue
		}

		p.mu.Lock()
		if p.waiting[use] == tag {
			delete(p.waiting, use)
		}
		p.mu.Unlock()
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
		p.waiting[use] = ""
	}
}

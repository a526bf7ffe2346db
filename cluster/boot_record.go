package cluster

import (
	"context"
	"errors"

	"pier/internal/model"
	"pier/internal/wait"
)

// recordBoot records this start of the node in the replicated state, and retries until it succeeds. Success also proves
// that this node can commit commands, and therefore accept pushes.
func (v *voteKeeper) recordBoot(ctx context.Context) error {
	for {
		current := v.node.identity.get().Boot
		err := v.node.records.Boot(ctx, model.Node{
			ID:       v.node.id,
			Name:     v.node.cfg.Name,
			API:      v.node.cfg.API,
			Cluster:  v.node.advertise,
			Version:  v.node.cfg.Version,
			Epoch:    current.Epoch,
			Nonce:    current.Nonce,
			Zone:     v.node.cfg.Zone,
			Capacity: v.node.cfg.Capacity,
			NonVoter: v.node.cfg.NonVoter,
		})

		switch {
		case err == nil:
			close(v.booted)
			v.changed.Notify()
			return nil
		case errors.Is(err, ErrNewCluster):
			return err
		case errors.Is(err, ErrOutdatedDisk):
			v.skipUsedEpochs()
		}

		if ctx.Err() == nil {
			v.node.cfg.Logger.Debug("the cluster has not recorded this node's start yet", "err", err)
		}
		if err := wait.Sleep(ctx, retryInterval); err != nil {
			return err
		}
	}
}

// skipUsedEpochs raises the epoch of this boot above the one in this node's record, and marks the disk as outdated.
func (v *voteKeeper) skipUsedEpochs() {
	recorded := v.node.recordOf(v.node.id).Epoch
	err := v.node.identity.update(func(id *identity) { id.Boot.Epoch = max(id.Boot.Epoch, recorded+1) })
	if err != nil {
		return
	}

	if !v.node.recoveredAlone(v.node.identity.get()) {
		v.setOutdated()
	}
}

// hasAppliedBoot reports whether this node's own state has the record of its current start, and therefore all earlier
// entries. That the cluster has committed the record doesn't prove that this node receives the log.
func (n *node) hasAppliedBoot() bool { return n.recordOf(n.id).Nonce == n.identity.get().Boot.Nonce }

// Epoch returns the sequence number of this node's current start, which is part of every command ID.
//
// Epoch waits until the start is recorded in the replicated state. Before that, a node with an outdated disk could
// reuse an epoch, and a new command would be mistaken for a duplicate of an old one. After ten seconds, Epoch gives up
// with ErrNoQuorum or a *model.UnavailableError. It returns ErrNotMember if this node was removed.
func (c *Cluster) Epoch(ctx context.Context) (uint64, error) {
	return c.voteKeeper.epoch(ctx)
}

func (v *voteKeeper) epoch(ctx context.Context) (uint64, error) {
	ctx, cancel := context.WithTimeout(ctx, proposeTimeout)
	defer cancel()

	for !isClosed(v.booted) {
		leaderChanged := v.node.raft.LeaderChange.Wait()
		if err := v.node.state.Halted(); err != nil {
			return 0, err
		}
		if v.node.identity.isRemoved() {
			return 0, ErrNotMember
		}

		select {
		case <-v.booted:
		case <-leaderChanged:
		case <-ctx.Done():
			if v.node.Alone() {
				return 0, v.node.aloneError()
			}
			return 0, &model.UnavailableError{
				Reason:     "the cluster has not recorded this node's start yet",
				RetryAfter: 2 * v.node.cfg.RaftTimeout,
			}
		}
	}

	return v.node.identity.get().Boot.Epoch, nil
}

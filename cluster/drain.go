package cluster

import (
	"context"
	"errors"
	"fmt"

	"pier/internal/model"
	"pier/internal/wait"
)

// Drain prepares a node for a stop: it gives up leadership, and others copy the blobs that only it has. It still votes.
// Until Undrain, it gets new blobs only if too few other nodes can take them. Drain returns ErrNodeUnknown if the node
// isn't a member, and ErrCantLead if it leads and no other node can.
func (m *membership) Drain(ctx context.Context, id model.NodeID) error {
	if err := m.markDraining(ctx, id, true); err != nil {
		return err
	}
	if leader, ok := m.raft.Leader(); ok && leader == id {
		if err := m.Transfer(ctx, ""); err != nil {
			return err
		}
	}
	return m.waitCopied(ctx, id, func(ctx context.Context) (int, error) {
		_, total, err := m.copies.OnlyOn(ctx, id, 1)
		return total, err
	})
}

// waitCopied waits until other nodes have copied enough blobs of node id. count returns how many they must still copy,
// or model.ErrDrained if they won't.
func (m *membership) waitCopied(ctx context.Context, id model.NodeID, count func(context.Context) (int, error)) error {
	logged := -1
	for {
		total, err := count(ctx)
		if err == nil && total == 0 || errors.Is(err, model.ErrDrained) {
			return err
		}
		if total != logged {
			logged = total
			m.cfg.Logger.Info("waiting until others have copied a node's blobs", "peer", id, "blobs", total, "err", err)
		}
		if err := wait.Sleep(ctx, formPause); err != nil {
			return err
		}
	}
}

// Undrain lets the cluster place new blobs on a drained node again. It returns ErrNodeUnknown if the node isn't a
// member.
func (m *membership) Undrain(ctx context.Context, id model.NodeID) error {
	return m.markDraining(ctx, id, false)
}

func (m *membership) markDraining(ctx context.Context, id model.NodeID, draining bool) error {
	if _, ok := m.raft.Server(id); !ok {
		return fmt.Errorf("%w: %s", ErrNodeUnknown, id)
	}
	return m.records.Mark(ctx, id, false, draining)
}

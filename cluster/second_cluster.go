package cluster

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"pier/cluster/transport"
	"pier/internal/model"
	"pier/internal/wait"
)

// checkOnlyCluster returns an error if this recovered node finds another cluster, at an address in Join or at a former
// peer: some clients would reach one cluster, and some the other. If several recovered nodes start together, only one
// continues: a node that has already run since its recovery, or else the node with the lowest ID.
func (b *bootstrap) checkOnlyCluster(ctx context.Context) error {
	own, others := b.identity.get(), slices.Clone(b.cfg.Join)
	// Look for the former cluster only from the old address. A recovered node at a new address may be a test of a
	// backup while the real cluster runs.
	if slices.Contains(own.Peers, b.advertise) {
		others = append(others, own.Peers...)
	}
	others = slices.DeleteFunc(others, func(a string) bool { return a == b.advertise })
	for end := time.Now().Add(3 * b.cfg.RaftTimeout); len(others) > 0 && time.Now().Before(end); {
		for _, g := range b.greet(ctx, others) {
			err := b.checkRival(own, g)
			// This prevents later starts: if the other cluster were down for a moment then, this node wouldn't find it.
			if errors.Is(err, ErrOtherCluster) && !own.wasMember() {
				err = errors.Join(err, b.identity.update(func(id *identity) { id.advance(eventLeft) }))
			}
			if err != nil {
				return err
			}
		}
		if err := wait.Sleep(ctx, retryInterval); err != nil {
			return err
		}
	}
	if own.wasMember() {
		return nil
	}
	return b.identity.update(func(id *identity) { id.Members = map[model.NodeID]bool{b.id: true} })
}

// checkRival returns an error if this recovered node must not run beside the node that it has greeted.
func (b *bootstrap) checkRival(own identity, g greeting) error {
	_, member := b.raft.Server(g.ID)
	first := g.WasMember && !own.wasMember() || g.WasMember == own.wasMember() && g.ID < b.id
	switch {
	case g.ID == b.id && g.Nonce != own.Boot.Nonce && (g.Serves || g.Nonce < own.Boot.Nonce):
		return fmt.Errorf("%s has the same identity: %w", g.place(), ErrCopied)
	case !member && (g.Serves || g.Formed && g.Phase == phaseRecovered && first):
		return fmt.Errorf("%s: %w", g.place(), ErrOtherCluster)
	// A node without peers was restored from a backup on a new machine, and has a new secret. So it can't ask the node
	// at this address whether the cluster of the backup still runs. A recovered node has kept the secret, and can ask.
	case len(own.Peers) == 0 && !own.wasMember() && errors.Is(g.err, transport.ErrOtherSecret):
		return fmt.Errorf("%s: %w", g.place(), ErrSecretDiffers)
	}
	return nil
}

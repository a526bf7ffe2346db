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

// checkOnlyCluster guards a recovered node against split brain, in which some clients reach one cluster and some reach
// another. checkOnlyCluster returns an error if it finds a second cluster at an address in Config.Join or at a former
// peer.
func (b *bootstrap) checkOnlyCluster(ctx context.Context) error {
	own := b.node.identity.get()
	addresses := slices.Clone(b.node.cfg.Join)

	// The former peers are checked only if this node still has its old address. At a new address, the operator may be
	// testing a backup while the real cluster keeps running.
	if slices.Contains(own.Peers, b.node.advertise) {
		addresses = append(addresses, own.Peers...)
	}
	addresses = slices.DeleteFunc(addresses, func(address string) bool { return address == b.node.advertise })

	deadline := time.Now().Add(3 * b.node.cfg.RaftTimeout)
	for len(addresses) > 0 && time.Now().Before(deadline) {
		if err := b.checkRivals(ctx, own, addresses); err != nil {
			return err
		}
		if err := wait.Sleep(ctx, retryInterval); err != nil {
			return err
		}
	}

	if own.wasMember() {
		return nil
	}

	return b.node.identity.update(func(id *identity) { id.Members = map[model.NodeID]bool{b.node.id: true} })
}

// checkRivals contacts each address once, and returns an error if a node there conflicts with this recovered node.
func (b *bootstrap) checkRivals(ctx context.Context, own identity, addresses []string) error {
	for _, other := range b.greet(ctx, addresses) {
		err := b.checkRival(own, other)
		if errors.Is(err, ErrOtherCluster) && !own.wasMember() {
			// Block later starts too. They would miss the other cluster if it happened to be down at that moment.
			updateErr := b.node.identity.update(func(id *identity) { id.advance(eventLeft) })
			return errors.Join(err, updateErr)
		}
		if err != nil {
			return err
		}
	}

	return nil
}

// checkRival returns an error if this recovered node must not run at the same time as the other node.
func (b *bootstrap) checkRival(own identity, other greeting) error {
	isClone := other.ID == b.node.id && other.Nonce != own.Boot.Nonce
	if isClone && (other.Serves || other.Nonce < own.Boot.Nonce) {
		return fmt.Errorf("the node at %s has the same identity: %w", other.place(), ErrCopied)
	}

	// If several recovered nodes start together, only one may continue. A node that has already run since its recovery
	// wins. If that doesn't decide it, the lowest ID wins.
	otherWins := other.ID < b.node.id
	if other.WasMember != own.wasMember() {
		otherWins = other.WasMember
	}

	_, isMember := b.node.raft.Server(other.ID)
	isWinningRecovery := other.Formed && other.Phase == phaseRecovered && otherWins
	if !isMember && (other.Serves || isWinningRecovery) {
		return fmt.Errorf("%s: %w", other.place(), ErrOtherCluster)
	}

	// A node that was restored from a backup onto a new machine has no peers and a new secret. Unlike a node that was
	// recovered in place, it can't ask the other node whether the original cluster is still running.
	restoredOnNewMachine := len(own.Peers) == 0 && !own.wasMember()
	if restoredOnNewMachine && errors.Is(other.err, transport.ErrOtherSecret) {
		return fmt.Errorf("%s: %w", other.place(), ErrSecretDiffers)
	}

	return nil
}

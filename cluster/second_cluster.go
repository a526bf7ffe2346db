package cluster

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"pier/cluster/transport"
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
		errs := make([]error, len(others))
		asking, cancel := context.WithTimeout(ctx, 2*time.Second)
		parallel(others, func(i int, address string) {
			var h hello
			err := b.peers.callAddress(asking, address, "hello", struct{}{}, &h)
			_, member := b.raft.Server(h.ID)
			first := h.Member && !own.Member || h.Member == own.Member && h.ID < b.id
			switch {
			case !member && (h.Serves || h.Recovered && first):
				errs[i] = fmt.Errorf("%s: %w", address, ErrOtherCluster)
			// A node without peers was restored from a backup on a new machine, and has a new secret. So it can't ask
			// the node at this address whether the cluster of the backup still runs. A recovered node has kept the
			// secret, and can ask.
			case len(own.Peers) == 0 && !own.Member && errors.Is(err, transport.ErrOtherSecret):
				errs[i] = fmt.Errorf("%s: %w", address, ErrSecretDiffers)
			}
		})
		cancel()
		if err := cmp.Or(errs...); err != nil {
			// Left prevents later starts: if the other cluster were down for a moment then, this node wouldn't find it.
			if errors.Is(err, ErrOtherCluster) && !own.Member {
				err = errors.Join(err, b.identity.update(func(id *identity) { id.Left = true }))
			}
			return err
		}
		if err := wait.Sleep(ctx, formPause); err != nil {
			return err
		}
	}
	return b.identity.update(func(id *identity) { id.Member = true })
}

package cluster

import (
	"context"
	"time"

	"pier/cluster/gossip"
	"pier/internal/model"
	"pier/internal/wait"
)

// joinGossip keeps this node connected to the gossip pool until ctx is canceled. While no live peer is known,
// joinGossip contacts all known addresses. Otherwise it retries the seemingly dead members every few seconds, so that
// the two sides of a network partition find each other again.
func (b *bootstrap) joinGossip(ctx context.Context) error {
	var lastRetry time.Time
	wait.Every(ctx, contactInterval, func() {
		if !isClosed(b.unique) {
			return // This node may be a clone, which must not announce its own address under the original's ID.
		}
		if b.node.identity.isRemoved() || len(b.node.raft.Servers()) < 2 {
			return
		}

		switch {
		case b.node.gossip.Alone():
			b.node.gossip.Join(b.seeds())
		case time.Since(lastRetry) > deadMemberInterval:
			lastRetry = time.Now()
			b.contactDeadMembers()
		}
	})

	return nil
}

// contactDeadMembers tries to exchange gossip with each member that isn't known to be alive.
func (b *bootstrap) contactDeadMembers() {
	for _, server := range b.node.raft.Servers() {
		id := model.NodeID(server.ID)
		hint, _ := b.node.gossip.Hint(id)
		if id != b.node.id && hint.State != gossip.Alive {
			b.node.gossip.Join([]string{string(server.Address)})
		}
	}
}

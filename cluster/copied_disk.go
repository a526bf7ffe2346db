package cluster

import (
	"context"
	"fmt"
	"time"

	"pier/internal/model"
)

// checkCopied returns ErrCopied if two nodes run with copies of one disk: they would vote twice. If node id has a new
// address, it asks whether the original still runs at the old address. The disk needn't look outdated: the clone of a
// virtual machine has the same inodes. Only clones of a registry of one node may run, so that they can be invited.
func (n *node) checkCopied(ctx context.Context, id model.NodeID, boots bootHistory, timeout time.Duration) error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	if len(n.raft.Servers()) == 1 && !boots.OutdatedDisk && n.identity.get().Phase != phaseRecovered {
		return nil
	}
	s, _ := n.raft.Server(id)
	address := string(s.Address)
	if address == "" || address == boots.Address || !n.answersAt(ctx, id, address) {
		return nil
	}
	var there hello
	if err := n.peers.callAddress(ctx, address, "hello", struct{}{}, &there); err != nil {
		return fmt.Errorf("check whether %s runs a copy of this node: %w", address, err)
	}
	if there.Nonce == boots.Nonce {
		return nil // both addresses lead to the same process
	}
	return fmt.Errorf("%s has the same identity: %w", address, ErrCopied)
}

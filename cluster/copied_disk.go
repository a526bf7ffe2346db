package cluster

import (
	"context"
	"fmt"
	"time"

	"pier/internal/model"
)

// checkCopied returns ErrCopied if two nodes run with copies of one disk: they would vote twice. If node id has an
// outdated disk and a new address, it asks whether the original still runs at the old address.
func (n *node) checkCopied(ctx context.Context, id model.NodeID, boots bootHistory, timeout time.Duration) error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	s, _ := n.raft.Server(id)
	address := string(s.Address)
	if !boots.OutdatedDisk || address == "" || address == boots.Address || !n.answersAt(ctx, id, address) {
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

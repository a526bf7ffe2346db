package node

import (
	"context"
	"errors"
	"slices"
	"time"

	"pier/api"
	"pier/internal/model"
)

// applyingTimeout is how long a node may take to catch up with the leader, and still be ready for pushes.
const applyingTimeout = time.Second

// ready returns nil if this node can serve pulls, and otherwise the reason why it can't. If push is true, the node must
// also be able to accept pushes.
func (p *parts) ready(push bool) error {
	// A node with a damaged state leaves its clients to the intact nodes. If there are none, it serves pulls by digest.
	if damage := p.state.Damage(); damage != nil && p.cluster.HasIntactPeer() {
		return damage
	}

	if err := p.checkMember(); err != nil {
		return err
	}
	if !push {
		return nil
	}

	if err := p.state.Halted(); err != nil {
		return err
	}

	// Check the disks first, because a disk failure may be the reason why there is no leader.
	if err := p.blobs.CheckDisks(context.Background()); err != nil {
		return err
	}

	if _, ok := p.cluster.Leader(); !ok {
		return errors.New("the cluster has no leader: pushes wait for a majority of its nodes")
	}
	if !p.cluster.IsReady() {
		return errors.New("the cluster has not recorded this node's start yet")
	}

	if err := p.checkApplying(); err != nil {
		return err
	}
	if !p.state.IsMigrated() {
		return errors.New("the cluster accepts no changes until all its nodes have started; see `pier cluster status`")
	}

	return p.blobs.CheckPush(context.Background())
}

// checkApplying returns an error unless this node can call the leader, and soon has applied all that the leader has
// committed. Knowing the leader proves neither, because heartbeats arrive on a connection of their own.
func (p *parts) checkApplying() error {
	ctx, cancel := context.WithTimeout(context.Background(), applyingTimeout)
	defer cancel()

	// The cause is left out, because it can name the addresses of other nodes, and the probe needs no login.
	if p.cluster.ReadIndex(ctx) != nil {
		return errors.New("this node doesn't keep up with the cluster's changes; see `pier cluster status`")
	}

	return nil
}

// checkMember returns nil if this node may answer clients: the node must not have been removed, and its replicated
// state must list it as a member. Before the node is listed, the state may be empty, and the registry would appear to
// have no users or images. While the node replays its log, the state may have permissions that were revoked since.
func (p *parts) checkMember() error {
	if err := p.cluster.MembershipError(); err != nil {
		return err
	}
	if p.leaving.Load() {
		return api.ErrStarting
	}
	if p.joined.Load() {
		return nil
	}

	nodes, err := p.state.Nodes()
	if err != nil {
		return err
	}

	self := p.cluster.ID()
	isMember := slices.ContainsFunc(nodes, func(n model.Node) bool { return n.ID == self })
	if !isMember || p.cluster.IsReplaying() || p.cluster.Rotator().AcceptsRevoked() {
		return api.ErrStarting
	}

	p.joined.Store(true)
	return nil
}

package node

import (
	"context"
	"errors"
	"slices"

	"pier/api"
	"pier/internal/model"
)

// ready returns nil when this node can serve pulls, or with push also pushes.
func (p *parts) ready(push bool) error {
	if err := p.serves(); err != nil || !push {
		return err
	}
	if err := p.blobs.CheckDisks(context.Background()); err != nil { // first, since it may be why there is no leader
		return err
	}
	if _, ok := p.cluster.Leader(); !ok {
		return errors.New("the cluster has no leader: pushes wait for a majority of its nodes")
	}
	if !p.cluster.IsReady() {
		return errors.New("the cluster has not recorded this node's start yet")
	}
	return p.blobs.CheckPush(context.Background())
}

// serves returns nil when this node may answer clients: its state has a record of this node, and the node wasn't
// removed. Without such a record the state may be empty, which means no users and no images.
func (p *parts) serves() error {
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
	if !slices.ContainsFunc(nodes, func(n model.Node) bool { return n.ID == self }) {
		return api.ErrStarting
	}
	p.joined.Store(true)
	return nil
}

// caughtUp returns nil when this node has the state, the vote and the blobs that it should have after its start.
func (p *parts) caughtUp() error {
	if err := p.cluster.CheckRejoined(); err != nil {
		return err
	}

	return p.blobs.CheckCaughtUp()
}

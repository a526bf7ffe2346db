package node

import (
	"context"
	"errors"
	"fmt"
	"net/http"

	"pier/api/apierr"
	"pier/api/client"
	"pier/cluster"
	"pier/cluster/rotation"
)

// control answers the admin calls that concern the cluster and this node.
type control struct {
	*parts
	node *Node
}

// refuse returns an error that the client sees with this status and code.
func refuse(status int, code string, err error) error {
	return apierr.New(status, code, "%s", err.Error())
}

// conflict returns an error for a call that doesn't fit the state of the node or the cluster.
func conflict(format string, args ...any) error {
	return apierr.New(http.StatusConflict, apierr.Conflict, format, args...)
}

func (c *control) Status(ctx context.Context) (client.Status, error) {
	s, err := c.cluster.Status(ctx)
	if err != nil {
		return client.Status{}, err
	}
	if c.cluster.MembershipError() != nil { // the others refuse this node, so they would look dead
		return client.Status{}, conflict("this node was removed from its cluster; to use it again, %s", cluster.StartAnew)
	}
	out := client.Status{
		ClusterID: s.ClusterID, Name: s.Name, Leader: string(s.Leader), Term: s.Term, Quorum: s.Quorum,
		Healthy: s.Healthy, CanFail: s.CanFail, Nodes: make([]client.NodeStatus, 0, len(s.Nodes)),
	}
	for _, n := range s.Nodes {
		out.Nodes = append(out.Nodes, client.NodeStatus{
			ID: string(n.ID), Name: n.Name, API: n.API, Cluster: n.Cluster, Role: n.Role, State: n.State,
			Draining:     n.Draining,
			AppliedIndex: n.AppliedIndex, Blobs: n.Blobs, BlobsMissing: n.BlobsMissing, Bytes: n.Bytes,
			DiskFree: n.DiskFree, DiskFull: n.Full, Version: n.Version, Started: n.Started,
		})
	}
	return out, nil
}

func (c *control) Invite(ctx context.Context, r client.InviteRequest) (client.Invite, error) {
	ttl, err := r.Lifetime()
	if err != nil {
		return client.Invite{}, refuse(http.StatusBadRequest, apierr.Invalid, err)
	}
	token, expires, err := c.cluster.Invite(ctx, ttl)
	return client.Invite{Token: token, Expires: expires}, clusterError(err)
}

// Leave moves this node's duties to others and removes it from the cluster. Run then returns. If the removal fails
// after the node has stopped accepting clients, the node has to start again.
func (c *control) Leave(ctx context.Context) error {
	drained := false
	err := c.cluster.Leave(ctx, func() {
		drained = true
		c.node.drain(c.node.public)
	})
	if err != nil && drained {
		c.node.end(ErrRestart)
	}
	return clusterError(err)
}

func (c *control) Remove(ctx context.Context, r client.RemoveRequest) error {
	id, err := c.findNode(r.Node)
	if err != nil {
		return err
	}
	return clusterError(c.cluster.Remove(ctx, id, r.Force))
}

func (c *control) Drain(ctx context.Context, r client.DrainRequest) error {
	id, err := c.findNode(r.Node)
	switch {
	case err != nil:
		return err
	case r.End:
		return clusterError(c.cluster.Undrain(ctx, id))
	}
	return clusterError(c.cluster.Drain(ctx, id))
}

func (c *control) Transfer(ctx context.Context, r client.TransferRequest) error {
	id := cluster.NodeID("")
	if r.Node != "" {
		var err error
		if id, err = c.findNode(r.Node); err != nil {
			return err
		}
	}
	return clusterError(c.cluster.Transfer(ctx, id))
}

// findNode returns the ID of a node by its name or ID. It fails if two nodes have the name.
func (c *control) findNode(nameOrID string) (cluster.NodeID, error) {
	var found []cluster.NodeID
	for _, m := range c.cluster.Members() {
		if string(m.ID) == nameOrID {
			return m.ID, nil
		}
		if m.Name == nameOrID {
			found = append(found, m.ID)
		}
	}
	switch len(found) {
	case 1:
		return found[0], nil
	case 0:
		return "", clusterError(fmt.Errorf("%w: %q; `pier cluster status` lists the nodes", cluster.ErrNodeUnknown,
			nameOrID))
	}
	return "", apierr.New(http.StatusConflict, "AMBIGUOUS",
		"%d nodes have the name %q; use one of the IDs %v", len(found), nameOrID, found)
}

// clusterError translates an error of the cluster for clients.
func clusterError(err error) error {
	switch {
	case errors.Is(err, cluster.ErrTokenInvalid), errors.Is(err, cluster.ErrTokenExpired),
		errors.Is(err, cluster.ErrTokenUsed), errors.Is(err, cluster.ErrOwnInvite):
		return refuse(http.StatusBadRequest, "TOKEN_INVALID", err)
	case errors.Is(err, cluster.ErrNodeUnknown):
		return refuse(http.StatusNotFound, "NODE_UNKNOWN", err)
	case errors.Is(err, rotation.ErrRotating), errors.Is(err, rotation.ErrNotReady),
		errors.Is(err, rotation.ErrSecretAlone),
		errors.Is(err, cluster.ErrWouldLoseQuorum), errors.Is(err, cluster.ErrCantLead),
		errors.Is(err, cluster.ErrLastCopy), errors.Is(err, cluster.ErrDrained):
		return refuse(http.StatusConflict, apierr.Conflict, err)
	}
	return cantWrite(err)
}

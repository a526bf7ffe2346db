package node

import (
	"cmp"
	"context"
	"errors"
	"net/http"
	"time"

	"pier/api/admin"
	"pier/api/apierr"
	"pier/api/client"
	"pier/cluster"
	"pier/cluster/transport"
	"pier/cmd/pier/repair"
	"pier/internal/model"
)

// lifecycle implements admin.Lifecycle.
type lifecycle struct{ *Node }

// Join makes this node a member of the cluster that created the invite. It stores the new identity and lets Run return
// ErrRestart; the next start drops the old data. Join refuses if the node's cluster has other nodes. It also refuses if
// the node has images or users, unless the request allows it to discard them.
func (l lifecycle) Join(ctx context.Context, r client.JoinRequest) (client.Joined, error) {
	if l.cfg.ClusterSecretFile != "" {
		return client.Joined{}, admin.Conflict(
			"this node uses the setting cluster-secret-file; to join with an invite, remove the setting and restart")
	}
	if members := l.parts.cluster.Members(); len(members) > 1 {
		return client.Joined{}, admin.Conflict(
			"this node is in a cluster of %d nodes; to move it, run `pier cluster leave`, stop the node, empty its data "+
				"directory, and start it; then join", len(members))
	}
	if err := cluster.CheckToken(r.Token, time.Now()); err != nil {
		return client.Joined{}, admin.ClusterError(err)
	}
	if !l.parts.leaving.CompareAndSwap(false, true) { // from here on the node refuses pushes, which would be lost
		return client.Joined{}, admin.Conflict("this node is joining a cluster already")
	}
	err := l.parts.log.Pause(ctx) // waits for changes in progress
	var joined cluster.Joined
	if err == nil {
		joined, err = l.join(ctx, r)
	}
	if err != nil {
		l.parts.log.Resume()
		l.parts.leaving.Store(false)
		return client.Joined{}, err
	}
	l.end(ErrRestart)
	return client.Joined{ID: string(joined.ID), ClusterID: joined.ClusterID, Cluster: l.parts.cluster.Advertised()}, nil
}

func (l lifecycle) join(ctx context.Context, r client.JoinRequest) (cluster.Joined, error) {
	has, err := repair.ContentsOf(l.parts.state, l.cfg.Access.AdminUser) // the settings add this user to each registry
	if err != nil {
		return cluster.Joined{}, err
	}
	if !has.Empty() && !r.Discard {
		return cluster.Joined{}, admin.Conflict(
			"joining would delete the images and users of this node, and its policies; copy the images first, or add --discard")
	}
	if had := repair.Former(l.cfg.DataDir); (had.Images || had.Users) && !r.Discard {
		return cluster.Joined{}, admin.Conflict(
			"this node was reset, and joining would delete the images and users that it had before; if the other cluster " +
				"lacks them, stop this node and run `pier cluster recover`; if not, add --discard")
	}
	joined, err := cluster.Join(ctx, cluster.JoinConfig{
		DataDir: l.cfg.DataDir, Token: r.Token, Advertise: l.parts.cluster.Advertised(),
		Network: cmp.Or(l.opts.Network, transport.System()),
	})
	err = admin.ClusterError(err)
	if _, refused := errors.AsType[*apierr.Error](err); err == nil || refused || errors.Is(err, model.ErrUnavailable) {
		return joined, err
	}
	return joined, apierr.New(http.StatusBadGateway, "NOT_JOINED",
		"%v; check that this machine reaches the cluster port there; if the address is wrong, restart the node that made "+
			"the invite with other values of --cluster-listen and --cluster-advertise; then make a new invite", err)
}

// Leave moves this node's duties to others and removes it from the cluster. Run then returns. If the removal fails
// after the node has stopped accepting clients, the node has to start again.
func (l lifecycle) Leave(ctx context.Context, r client.LeaveRequest) error {
	drained := false
	err := l.parts.cluster.Leave(ctx, r.Force, func() {
		drained = true
		l.drain(l.public)
	})
	if err != nil && drained {
		l.end(ErrRestart)
	}
	return admin.ClusterError(err)
}

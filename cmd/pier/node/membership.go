package node

import (
	"context"
	"errors"
	"net/http"
	"time"

	"pier/api/admin"
	"pier/api/apierr"
	"pier/api/client"
	"pier/cluster"
	"pier/cmd/pier/repair"
	"pier/internal/model"
)

// lifecycle implements admin.Lifecycle: the membership changes that stop or restart the whole node.
type lifecycle struct{ *Node }

// Join makes this node a member of the cluster that issued the invite. It stores the node's new identity and makes Run
// return ErrRestart. The old data is deleted at the next start.
//
// Join returns a conflict error if the node's current cluster has other members, or if the node has images, users or
// policies and the request doesn't allow discarding them.
func (l lifecycle) Join(ctx context.Context, r client.JoinRequest) (client.Joined, error) {
	if l.cfg.ClusterSecretFile != "" {
		return client.Joined{}, admin.Conflict(
			"this node uses the cluster-secret-file setting; to join with an invite, remove the setting and restart")
	}
	if members := l.parts.cluster.Members(); len(members) > 1 {
		return client.Joined{}, admin.Conflict("this node is in a cluster of %d nodes; to move it, "+
			"run `pier cluster leave`, stop the node, empty its data directory, and start it; then join", len(members))
	}
	if err := cluster.CheckToken(r.Token, time.Now()); err != nil {
		return client.Joined{}, admin.ClusterError(err)
	}

	// From here on the node refuses pushes, because they would be deleted along with the old data.
	if !l.parts.leaving.CompareAndSwap(false, true) {
		return client.Joined{}, admin.Conflict("this node is joining a cluster already")
	}

	joined, err := l.pauseAndJoin(ctx, r)
	if err != nil {
		l.parts.proposer.Resume()
		l.parts.leaving.Store(false)
		return client.Joined{}, err
	}

	l.end(ErrRestart)
	return client.Joined{ID: string(joined.ID), ClusterID: joined.ClusterID, Cluster: l.parts.cluster.Advertised()}, nil
}

// pauseAndJoin waits for the changes in progress, blocks new ones, and then redeems the invite. If it fails, the caller
// must resume the proposer.
func (l lifecycle) pauseAndJoin(ctx context.Context, r client.JoinRequest) (cluster.Joined, error) {
	if err := l.parts.proposer.Pause(ctx); err != nil {
		return cluster.Joined{}, err
	}

	if err := l.checkDataLoss(r); err != nil {
		return cluster.Joined{}, err
	}

	joined, err := cluster.Join(ctx, cluster.JoinConfig{
		DataDir:   l.cfg.DataDir,
		Token:     r.Token,
		Advertise: l.parts.cluster.Advertised(),
		Network:   l.opts.Network,
	})
	if err != nil {
		return joined, joinError(err)
	}

	return joined, nil
}

// checkDataLoss returns a conflict error if joining would delete data that the request doesn't allow discarding.
func (l lifecycle) checkDataLoss(r client.JoinRequest) error {
	// The latest pushes may not have reached the state file yet.
	if err := l.parts.state.Commit(); err != nil && !r.Discard {
		return err
	}

	// Don't count the --admin-user account as lost data, because the flag creates it in every new registry.
	current, err := repair.ContentsOf(l.parts.state.State, l.cfg.Access.AdminUser)
	if err != nil {
		return err
	}
	if !current.Empty() && !r.Discard {
		return admin.Conflict("joining would delete the images and users of this node, and its policies; " +
			"copy the images first, or add --discard")
	}

	former := repair.Former(l.cfg.DataDir)
	if (former.Images || former.Users) && !r.Discard {
		return admin.Conflict("this node was reset, and joining would delete the images and users that it had before; " +
			"if the other cluster lacks them, stop this node and run `pier cluster recover`; if not, add --discard")
	}

	return nil
}

// joinError converts an error from cluster.Join into an admin API error. Unless the error is a known refusal, the other
// cluster is most likely unreachable, so joinError adds advice about the network.
func joinError(err error) error {
	err = admin.ClusterError(err)

	_, refused := errors.AsType[*apierr.Error](err)
	if refused || errors.Is(err, model.ErrUnavailable) {
		return err
	}

	return apierr.New(http.StatusBadGateway, apierr.NotJoined,
		"%v; check that this machine can reach the cluster port of the inviting node; if the address is wrong, "+
			"restart the node that made the invite with other values of --cluster-listen and --cluster-advertise; "+
			"then make a new invite", err)
}

// Leave hands this node's duties over to the other nodes and removes it from the cluster, which makes Run return. If
// the removal fails after the node has closed its client port, Run returns ErrRestart so that the port is reopened.
func (l lifecycle) Leave(ctx context.Context, r client.LeaveRequest) error {
	drained := false
	err := l.parts.cluster.Leave(ctx, r.Force, func() {
		drained = true
		l.finishTransfers(context.WithoutCancel(ctx)) // An interrupted command must not cut off the transfers.
	})
	if err != nil && drained {
		l.end(ErrRestart)
	}

	return admin.ClusterError(err)
}

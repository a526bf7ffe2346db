package admin

import (
	"context"

	"pier/api/access/httpguard"
	"pier/api/client"
	"pier/fsm"
	"pier/images/mirror"
	"pier/images/propose"
	"pier/internal/model"
)

// Cluster is what the admin API needs to inspect and change the cluster and its members. Its methods return an
// *apierr.Error if they reject a request, and model.ErrUnavailable if the cluster can't make decisions at the moment.
type Cluster interface {
	// Status describes the cluster's health and all of its members.
	Status(ctx context.Context) (client.Status, error)
	// Invite creates a token with which one new node can join.
	Invite(ctx context.Context, r client.InviteRequest, by model.Inviter) (client.Invite, error)
	// Join makes this node a member of the cluster that issued an invite.
	Join(ctx context.Context, r client.JoinRequest) (client.Joined, error)
	// Leave removes this node from its cluster.
	Leave(ctx context.Context, r client.LeaveRequest) error
	// Remove removes another node from the cluster, and waits until it answers no more clients. It returns a warning if
	// the node may do so nevertheless, and otherwise "".
	Remove(ctx context.Context, r client.RemoveRequest) (warning string, err error)
	// AwaitRevocations waits until all acknowledged changes hold on every node, and returns a warning about each node that
	// may be an exception.
	AwaitRevocations(ctx context.Context) (warnings []string, err error)
	// ServeStale lets this node answer clients without a quorum, or ends that if r.End is set.
	ServeStale(ctx context.Context, r client.ServeStaleRequest) (client.StaleServing, error)
	// Drain moves a node's blobs and leadership to other nodes. If r.End is set, Drain returns the node to service
	// instead.
	Drain(ctx context.Context, r client.DrainRequest) error
	// CheckStop reports whether it is safe to stop the given nodes now.
	CheckStop(ctx context.Context, r client.StopRequest) (client.StopVerdict, error)
	// SetReplication changes the number of replicas, the write quorum, or both.
	SetReplication(ctx context.Context, r client.ReplicationRequest) (client.Replication, error)
	// Transfer makes another node the leader.
	Transfer(ctx context.Context, r client.TransferRequest) error
	// SecretStatus describes the cluster's secrets and the progress of their rotation.
	SecretStatus(ctx context.Context) (client.SecretStatus, error)
	// RotateSecret starts replacing the cluster secret. The rotation continues in the background.
	RotateSecret(ctx context.Context, r client.RotateSecretRequest) (client.SecretStatus, error)
	// DropSecret invalidates the old cluster secrets as soon as the access tokens signed with them have expired.
	DropSecret(ctx context.Context) (client.SecretStatus, error)
	// RenewCertificates requests new certificates from the ACME server, and waits until they are issued.
	RenewCertificates(ctx context.Context, r client.RenewRequest) (client.Renewed, error)
}

func clusterRoutes(c Cluster, state *fsm.State, m *mirror.Mirror) []route {
	return []route{
		callRoute(client.JoinCluster, do(c.Join)),
		callRoute(client.LeaveCluster, run(c.Leave)),
		callRoute(client.RemoveNode, removeNode(c)),
		callRoute(client.ServeStale, serveStale(c)),
		callRoute(client.DrainNode, run(c.Drain)),
		callRoute(client.CheckStop, do(c.CheckStop)),
		callRoute(client.SetReplication, do(c.SetReplication)),
		callRoute(client.TransferLeadership, run(c.Transfer)),
		callRoute(client.FinalizeUpgrade, latest(finalizeUpgrade(state, m))),
		callRoute(client.GetSecretStatus, get(c.SecretStatus)),
		callRoute(client.DropSecret, get(c.DropSecret)),
		callRoute(client.RenewCertificates, do(c.RenewCertificates)),
	}
}

func removeNode(c Cluster) handler[client.RemoveRequest, client.None] {
	return func(ctx context.Context, s *httpguard.Session, in client.RemoveRequest) (client.None, error) {
		warning, err := c.Remove(ctx, in)
		if warning != "" {
			s.Advise([]string{warning}, "")
		}
		return client.None{}, err
	}
}

// serveStale accepts only the operator. A node that needs the switch can't authorize anybody else, and a call from the
// network could reach any node.
func serveStale(c Cluster) handler[client.ServeStaleRequest, client.StaleServing] {
	return func(ctx context.Context, s *httpguard.Session, in client.ServeStaleRequest) (client.StaleServing, error) {
		if !s.IsOperator() {
			return client.StaleServing{}, Conflict("run this command on the node itself, as root and without --server")
		}
		return c.ServeStale(ctx, in)
	}
}

func finalizeUpgrade(state *fsm.State, m *mirror.Mirror) handler[client.None, client.None] {
	return func(ctx context.Context, s *httpguard.Session, _ client.None) (client.None, error) {
		// The cached repositories that are public have to be recorded first, or an outage would make them unavailable.
		if _, err := m.Tightenings(ctx); err != nil {
			return client.None{}, err
		}

		finalize, err := state.FinalizeCommand(fsm.Level)
		if err != nil {
			return client.None{}, err
		}

		_, err = s.Propose(ctx, finalize)
		if err == nil {
			propose.NoteRevocation(ctx) // The signers of broader policies can begin to apply.
		}
		return client.None{}, err
	}
}

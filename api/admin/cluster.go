package admin

import (
	"context"

	"pier/api/client"
	"pier/internal/model"
)

// Cluster changes the cluster and its members. It refuses a call with an *apierr.Error, and returns
// model.ErrUnavailable if the cluster can't decide now.
type Cluster interface {
	// Status describes all members.
	Status(ctx context.Context) (client.Status, error)
	// Invite makes an invite for one node.
	Invite(ctx context.Context, r client.InviteRequest, by model.Inviter) (client.Invite, error)
	// Join makes this node a member of the cluster that an invite is for.
	Join(ctx context.Context, r client.JoinRequest) (client.Joined, error)
	// Leave removes this node from its cluster.
	Leave(ctx context.Context, r client.LeaveRequest) error
	// Remove removes another node from the cluster.
	Remove(ctx context.Context, r client.RemoveRequest) error
	// Drain moves a node's blobs and leadership to other nodes, or ends that.
	Drain(ctx context.Context, r client.DrainRequest) error
	// CheckStop says whether nodes can be stopped now.
	CheckStop(ctx context.Context, r client.StopRequest) (client.StopVerdict, error)
	// SetReplication changes the cluster's replication settings.
	SetReplication(ctx context.Context, r client.ReplicationRequest) (client.Replication, error)
	// Transfer makes another node the leader.
	Transfer(ctx context.Context, r client.TransferRequest) error
	// SecretStatus describes the cluster's secrets and their rotation.
	SecretStatus(ctx context.Context) (client.SecretStatus, error)
	// RotateSecret starts a rotation, which continues after the call.
	RotateSecret(ctx context.Context, r client.RotateSecretRequest) (client.SecretStatus, error)
	// DropSecret makes the old secrets invalid as soon as their access tokens have expired.
	DropSecret(ctx context.Context) (client.SecretStatus, error)
	// RenewCertificates replaces certificates of the ACME server, and waits for the new ones.
	RenewCertificates(ctx context.Context, r client.RenewRequest) (client.Renewed, error)
}

func clusterRoutes(c Cluster) []route {
	return []route{
		callRoute(client.GetStatus, get(c.Status)),
		callRoute(client.JoinCluster, do(c.Join)),
		callRoute(client.LeaveCluster, run(c.Leave)),
		callRoute(client.RemoveNode, run(c.Remove)),
		callRoute(client.DrainNode, run(c.Drain)),
		callRoute(client.CheckStop, do(c.CheckStop)),
		callRoute(client.SetReplication, do(c.SetReplication)),
		callRoute(client.TransferLeadership, run(c.Transfer)),
		callRoute(client.GetSecretStatus, get(c.SecretStatus)),
		callRoute(client.DropSecret, get(c.DropSecret)),
		callRoute(client.RenewCertificates, do(c.RenewCertificates)),
	}
}

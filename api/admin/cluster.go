package admin

import (
	"context"

	"pier/api/client"
)

// Cluster changes the cluster and its members. It refuses with an *apierr.Error or an model.ErrUnavailable.
type Cluster interface {
	Status(ctx context.Context) (client.Status, error)
	Invite(ctx context.Context, r client.InviteRequest) (client.Invite, error)
	Join(ctx context.Context, r client.JoinRequest) (client.Joined, error)
	Leave(ctx context.Context) error
	Remove(ctx context.Context, r client.RemoveRequest) error
	Drain(ctx context.Context, r client.DrainRequest) error
	Transfer(ctx context.Context, r client.TransferRequest) error
	SecretStatus(ctx context.Context) (client.SecretStatus, error)
	RotateSecret(ctx context.Context, r client.RotateSecretRequest) (client.SecretStatus, error)
	DropSecret(ctx context.Context) (client.SecretStatus, error)
	RenewCertificates(ctx context.Context, r client.RenewRequest) (client.Renewed, error)
}

func clusterRoutes(c Cluster) []route {
	return []route{
		answer(client.GetStatus, get(c.Status)),
		answer(client.CreateInvite, do(c.Invite)),
		answer(client.JoinCluster, do(c.Join)),
		answer(client.LeaveCluster, run(func(ctx context.Context, _ client.None) error { return c.Leave(ctx) })),
		answer(client.RemoveNode, run(c.Remove)),
		answer(client.DrainNode, run(c.Drain)),
		answer(client.TransferLeadership, run(c.Transfer)),
		answer(client.GetSecretStatus, get(c.SecretStatus)),
		answer(client.RotateSecret, do(c.RotateSecret)),
		answer(client.DropSecret, get(c.DropSecret)),
		answer(client.RenewCertificates, do(c.RenewCertificates)),
	}
}

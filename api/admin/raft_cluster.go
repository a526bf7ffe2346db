package admin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"strings"

	"pier/api/apierr"
	"pier/api/certs"
	"pier/api/certs/acme"
	"pier/api/client"
	"pier/cluster"
	"pier/cluster/rotation"
	"pier/fsm"
	"pier/internal/model"
)

// RaftCluster implements Cluster with this node's part of the cluster. Its methods return the errors that the interface
// describes, see ClusterError.
type RaftCluster struct {
	Cluster *cluster.Cluster
	Certs   *certs.Set
	Lifecycle
}

// Lifecycle has the calls that stop this node, or start it again.
type Lifecycle interface {
	Join(ctx context.Context, r client.JoinRequest) (client.Joined, error)
	Leave(ctx context.Context, r client.LeaveRequest) error
}

// refuse returns an error that the client sees with this status and code.
func refuse(status int, code string, err error) error {
	return apierr.New(status, code, "%s", err.Error())
}

// Conflict returns an error for a call that doesn't fit the state of the node or the cluster.
func Conflict(format string, args ...any) error {
	return apierr.New(http.StatusConflict, apierr.Conflict, format, args...)
}

// Status describes all members.
func (c RaftCluster) Status(ctx context.Context) (client.Status, error) {
	s, err := c.Cluster.Status(ctx)
	if err != nil {
		return client.Status{}, err
	}
	if c.Cluster.MembershipError() != nil { // the others refuse this node, so they would look dead
		return client.Status{}, Conflict("this node was removed from its cluster; to use it again, %s", cluster.StartAnew)
	}
	return describeCluster(s), nil
}

// Invite makes an invite for one node.
func (c RaftCluster) Invite(ctx context.Context, r client.InviteRequest, by model.Inviter) (client.Invite, error) {
	ttl, err := r.Lifetime()
	if err != nil {
		return client.Invite{}, refuse(http.StatusBadRequest, apierr.Invalid, err)
	}
	token, expires, err := c.Cluster.Invite(ctx, ttl, by)
	return client.Invite{Token: token, Expires: expires}, ClusterError(err)
}

// Remove removes another node from the cluster.
func (c RaftCluster) Remove(ctx context.Context, r client.RemoveRequest) error {
	id, err := c.findNode(r.Node)
	if err != nil {
		return err
	}
	return ClusterError(c.Cluster.Remove(ctx, id, r.Force))
}

// Drain moves a node's blobs and leadership to others, or ends that.
func (c RaftCluster) Drain(ctx context.Context, r client.DrainRequest) error {
	id, err := c.findNode(r.Node)
	switch {
	case err != nil:
		return err
	case r.End:
		return ClusterError(c.Cluster.Undrain(ctx, id))
	}
	return ClusterError(c.Cluster.Drain(ctx, id, r.Force))
}

// CheckStop says whether nodes can be stopped now.
func (c RaftCluster) CheckStop(ctx context.Context, r client.StopRequest) (client.StopVerdict, error) {
	if r.Nodes == "" {
		return client.StopVerdict{}, invalid(errors.New("name at least one node"))
	}

	var ids []model.NodeID
	for name := range strings.SplitSeq(r.Nodes, ",") {
		id, err := c.findNode(name)
		if err != nil {
			return client.StopVerdict{}, err
		}
		ids = append(ids, id)
	}

	reasons, err := c.Cluster.CheckStop(ctx, ids)
	if err != nil {
		return client.StopVerdict{}, ClusterError(err)
	}

	return client.StopVerdict{OK: len(reasons) == 0, Reasons: reasons}, nil
}

// SetReplication changes the cluster's replication settings.
func (c RaftCluster) SetReplication(ctx context.Context, r client.ReplicationRequest) (client.Replication, error) {
	if r.Replicas == nil && r.WriteQuorum == nil {
		return client.Replication{}, invalid(errors.New("give the replicas, the write quorum, or both"))
	}

	var options model.ReplicationOptions
	if r.Replicas != nil {
		options.Replicas = model.Given(*r.Replicas)
	}
	if r.WriteQuorum != nil {
		options.WriteQuorum = model.Given(*r.WriteQuorum)
	}

	settings, err := c.Cluster.SetReplication(ctx, options, r.Force)
	if cluster.IsUnsafe(err) { // the web UI and `pier apply` have no --force of their own
		return client.Replication{}, Conflict("%v; repair or add a node first, or use `pier cluster set --force`", err)
	}

	return client.Replication(settings), ClusterError(err)
}

// Transfer makes another node the leader.
func (c RaftCluster) Transfer(ctx context.Context, r client.TransferRequest) error {
	id := model.NodeID("")
	if r.Node != "" {
		var err error
		if id, err = c.findNode(r.Node); err != nil {
			return err
		}
	}
	return ClusterError(c.Cluster.Transfer(ctx, id))
}

// findNode returns the ID of a node by its name or ID. It fails if two nodes have the name.
func (c RaftCluster) findNode(nameOrID string) (model.NodeID, error) {
	var found []model.NodeID
	for _, m := range c.Cluster.Members() {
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
		return "", ClusterError(fmt.Errorf("%w: %q; `pier cluster status` lists the nodes", cluster.ErrNodeUnknown,
			nameOrID))
	}
	return "", apierr.New(http.StatusConflict, "AMBIGUOUS",
		"%d nodes have the name %q; use one of the IDs %v", len(found), nameOrID, found)
}

// ClusterError translates an error of package cluster to an *apierr.Error or a *model.UnavailableError, if it is one
// that clients can act on.
func ClusterError(err error) error {
	switch {
	case errors.Is(err, cluster.ErrTokenInvalid), errors.Is(err, cluster.ErrTokenExpired),
		errors.Is(err, cluster.ErrTokenUsed), errors.Is(err, cluster.ErrOwnInvite):
		return refuse(http.StatusBadRequest, "TOKEN_INVALID", err)
	case errors.Is(err, cluster.ErrNodeUnknown):
		return refuse(http.StatusNotFound, "NODE_UNKNOWN", err)
	case errors.Is(err, rotation.ErrRotating), errors.Is(err, rotation.ErrNotReady),
		errors.Is(err, rotation.ErrSecretAlone), errors.Is(err, cluster.ErrDeparting),
		errors.Is(err, cluster.ErrCantLead), errors.Is(err, cluster.ErrLastVoter), errors.Is(err, cluster.ErrUndrained):
		return refuse(http.StatusConflict, apierr.Conflict, err)
	case errors.Is(err, cluster.ErrBadSetting):
		return invalid(err)
	case errors.Is(err, cluster.ErrLastCopy):
		return Conflict("%v; start the node if it is down, and let `pier cluster drain` copy them first; "+
			"or use --force to go on without them", err)
	case cluster.IsUnsafe(err):
		return Conflict("%v; repair or add a node first, or use --force to go on anyway", err)
	}
	return cluster.AsUnavailable(err)
}

// SecretStatus describes the cluster's secrets and their rotation.
func (c RaftCluster) SecretStatus(ctx context.Context) (client.SecretStatus, error) {
	s, err := c.Cluster.Rotator().Status(ctx)
	if err != nil {
		return client.SecretStatus{}, err
	}
	out := client.SecretStatus{
		Step: s.Step, Begun: fsm.FromMillis(s.Begun),
		Secrets: []client.ClusterSecret{}, Waiting: []string{}, Nodes: []client.SecretNode{},
	}
	for _, w := range s.Secrets {
		out.Secrets = append(out.Secrets, client.ClusterSecret{
			Fingerprint: w.Fingerprint, Until: fsm.FromMillis(w.Until),
		})
	}
	for _, m := range s.Nodes {
		name := cmp.Or(m.Name, string(m.ID))
		if s.Waits && !m.Done {
			out.Waiting = append(out.Waiting, name)
		}
		out.Nodes = append(out.Nodes, client.SecretNode{ID: string(m.ID), Name: name, Done: m.Done,
			Secrets: append([]string{}, m.Secrets...), Fault: m.Fault})
	}
	if ca, err := c.Certs.CA(); err == nil && c.Certs.UsesCA() {
		out.CA = ca.Fingerprint()
	}
	return out, nil
}

// RotateSecret starts a rotation. It continues after the call.
func (c RaftCluster) RotateSecret(ctx context.Context, r client.RotateSecretRequest) (client.SecretStatus, error) {
	grace, err := r.GracePeriod()
	if err != nil {
		return client.SecretStatus{}, refuse(http.StatusBadRequest, apierr.Invalid, err)
	}
	if err := c.Cluster.Rotator().Rotate(ctx, grace); err != nil {
		return client.SecretStatus{}, ClusterError(err)
	}
	return c.SecretStatus(ctx)
}

// DropSecret makes the old secrets invalid as soon as their access tokens have expired.
func (c RaftCluster) DropSecret(ctx context.Context) (client.SecretStatus, error) {
	if err := c.Cluster.Rotator().Drop(ctx); err != nil {
		return client.SecretStatus{}, ClusterError(err)
	}
	return c.SecretStatus(ctx)
}

// RenewCertificates replaces certificates of the ACME server before they are due, and waits for the new ones.
func (c RaftCluster) RenewCertificates(ctx context.Context, r client.RenewRequest) (client.Renewed, error) {
	manager := c.Certs.ACME()
	if manager == nil {
		return client.Renewed{}, Conflict("this node gets no certificates from an ACME server: its setting tls isn't acme")
	}
	expiries, err := manager.Renew(ctx, r.Names)
	switch {
	case errors.Is(err, acme.ErrUnknownName):
		return client.Renewed{}, refuse(http.StatusNotFound, apierr.NameUnknown, err)
	case errors.Is(err, acme.ErrNotIssued):
		return client.Renewed{}, apierr.New(http.StatusBadGateway, "NOT_ISSUED",
			"%v; the nodes will retry, and `pier doctor` shows the result", err)
	}
	return client.Renewed{Ends: expiries}, err
}

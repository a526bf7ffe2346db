package admin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"

	"pier/api/apierr"
	"pier/api/certs"
	"pier/api/certs/acme"
	"pier/api/client"
	"pier/cluster"
	"pier/cluster/health"
	"pier/cluster/rotation"
	"pier/fsm"
	"pier/images/propose"
	"pier/internal/model"
)

// RaftCluster implements the Cluster interface on top of package cluster, and translates that package's errors with
// ClusterError. Requests may identify a node by its name or its ID. The methods fail with status 404 if the node is
// unknown, and with status 409 if several nodes share the name.
type RaftCluster struct {
	Cluster *cluster.Cluster
	State   *fsm.State
	Certs   *certs.Set
	Lifecycle
}

// Lifecycle is the part of the Cluster interface whose methods have to stop or restart this node.
type Lifecycle interface {
	Join(ctx context.Context, r client.JoinRequest) (client.Joined, error)
	Leave(ctx context.Context, r client.LeaveRequest) error
}

// refuse turns err into an API error with the given HTTP status and error code.
func refuse(status int, code string, err error) error {
	return apierr.New(status, code, "%s", err.Error())
}

// Conflict returns an *apierr.Error with status 409 and a formatted message. Use it for a valid request that the
// current state of the node or the cluster doesn't allow.
func Conflict(format string, args ...any) error {
	return apierr.New(http.StatusConflict, apierr.Conflict, format, args...)
}

// Status describes the cluster's health and all of its members. It fails with status 409 if this node was removed.
func (c RaftCluster) Status(ctx context.Context) (client.Status, error) {
	s, err := c.Cluster.Status(ctx)
	if err != nil {
		return client.Status{}, err
	}

	// The other nodes reject a removed node, so its status would wrongly show them all as down.
	if c.Cluster.MembershipError() != nil {
		return client.Status{}, Conflict("this node was removed from its cluster; to use it again, %s", cluster.RejoinAdvice)
	}

	status := describeCluster(s)
	if err := propose.CheckMigrated(c.Cluster, c.State); err != nil && s.Quorum && !s.Lagging {
		status.Healthy = false
		status.TakesPushes = false
		status.Migration = err.Error()
		status.Problems = slices.Insert(status.Problems, 0, status.Migration)
		return status, nil
	}

	upgrade, err := c.State.Upgrade(fsm.Level)

	// A new cluster is scheduled for hour 0, and is only waiting for its nodes to start.
	if upgrade.Pending && (upgrade.HasOldNodes || upgrade.FinalizeHour > 0) {
		hoursLeft := max(0, upgrade.FinalizeHour-upgrade.Hour)
		status.Upgrade = &client.PendingUpgrade{HasOldNodes: upgrade.HasOldNodes, HoursLeft: hoursLeft}
	}

	return status, err
}

// Invite creates a token with which one new node can join. It fails with status 400 if the lifetime is invalid.
func (c RaftCluster) Invite(ctx context.Context, r client.InviteRequest, by model.Inviter) (client.Invite, error) {
	ttl, err := r.Lifetime()
	if err != nil {
		return client.Invite{}, invalid(err)
	}

	token, expires, err := c.Cluster.Invite(ctx, ttl, by)
	return client.Invite{Token: token, Expires: expires}, ClusterError(err)
}

// Remove removes another node from the cluster, and waits until it answers no more clients. It returns a warning if the
// node may do so nevertheless. Unless r.Force is set, it fails with status 409 if the cluster can't safely do without
// the node.
func (c RaftCluster) Remove(ctx context.Context, r client.RemoveRequest) (warning string, err error) {
	id, err := findNode(c.Cluster.Members(), r.Node)
	if err != nil {
		return "", err
	}
	if err := c.Cluster.Remove(ctx, id, r.Force); err != nil {
		return "", ClusterError(err)
	}

	node, err := c.Cluster.AwaitRemoval(ctx, id)
	switch {
	case errors.Is(err, cluster.ErrUnconfirmed):
		return "no majority of the nodes has confirmed the removal, so stop " + r.Node + " if it still runs", nil
	case node != nil && exemptionOf(*node) != "":
		return "stop " + node.Name + " if it still runs; it may go on serving pulls, because " + exemptionOf(*node), nil
	default:
		return "", err
	}
}

// ServeStale lets this node answer clients until it reaches a quorum again, or ends that if r.End is set.
func (c RaftCluster) ServeStale(ctx context.Context, r client.ServeStaleRequest) (client.StaleServing, error) {
	var err error
	if r.End {
		c.Cluster.EndServingStale()
	} else {
		err = c.Cluster.ServeStale(ctx)
	}

	return client.StaleServing{ServesStale: c.Cluster.ServesStale()}, ClusterError(err)
}

// Drain moves a node's blobs and leadership to other nodes. Unless r.Force is set, it fails with status 409 if the
// cluster can't safely do without the node. If r.End is set, Drain returns a drained node to service instead.
func (c RaftCluster) Drain(ctx context.Context, r client.DrainRequest) error {
	id, err := findNode(c.Cluster.Members(), r.Node)
	if err != nil {
		return err
	}

	if r.End && r.Force {
		return invalidf("ending a drain needs no force; leave it out")
	}
	if r.End {
		return ClusterError(c.Cluster.Undrain(ctx, id))
	}
	return ClusterError(c.Cluster.Drain(ctx, id, r.Force))
}

// CheckStop reports whether it is safe to stop all nodes in the comma-separated list r.Nodes, and if not, why. It fails
// with status 400 if the list is empty, and with status 404 if a node is unknown.
func (c RaftCluster) CheckStop(ctx context.Context, r client.StopRequest) (client.StopVerdict, error) {
	if r.Nodes == "" {
		return client.StopVerdict{}, invalidf("name at least one node")
	}

	var ids []model.NodeID
	for name := range strings.SplitSeq(r.Nodes, ",") {
		id, err := findNode(c.Cluster.Members(), name)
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

// SetReplication changes the number of replicas, the write quorum, or both, and returns the resulting settings. It
// fails with status 400 if the values are invalid, and with status 409 if the change is unsafe and r.Force isn't set.
func (c RaftCluster) SetReplication(ctx context.Context, r client.ReplicationRequest) (client.Replication, error) {
	if r.Replicas == nil && r.WriteQuorum == nil {
		return client.Replication{}, invalidf("specify the number of replicas, the write quorum, or both")
	}

	var options model.ReplicationOptions
	if r.Replicas != nil {
		options.Replicas = model.Given(*r.Replicas)
	}
	if r.WriteQuorum != nil {
		options.WriteQuorum = model.Given(*r.WriteQuorum)
	}

	settings, err := c.Cluster.SetReplication(ctx, options, r.Force)
	if health.IsUnsafe(err) {
		// The message spells out the command, because the web UI and `pier apply` have no --force of their own.
		err = Conflict("%v; repair or add a node first, or use `pier cluster set --force`", err)
		return client.Replication{}, model.Blamef("write-quorum", err, "pushes would stop; repair or add a node first")
	}
	if errors.Is(err, cluster.ErrBadSetting) {
		return client.Replication{}, blameReplication(options, ClusterError(err))
	}

	return client.Replication(settings), ClusterError(err)
}

// blameReplication says which value the leader has refused. The leader's error crosses the network as text, so it
// can't blame an input itself.
func blameReplication(options model.ReplicationOptions, refusal error) error {
	requested := model.Replication{Replicas: options.Replicas.Value, WriteQuorum: options.WriteQuorum.Value}

	input := "replicas"
	if requested.WriteQuorum > requested.Replicas {
		input = "write-quorum"
	}

	if err := requested.Check(); err != nil {
		return model.Blamef(input, refusal, "%v", err)
	}
	return model.Blamef(input, refusal, "the cluster has too few storage nodes for this value; add nodes first")
}

// Transfer makes r.Node the leader, or lets the cluster choose a new leader if r.Node is empty. It fails with status
// 409 if the node can't become the leader.
func (c RaftCluster) Transfer(ctx context.Context, r client.TransferRequest) error {
	if r.Node == "" {
		return ClusterError(c.Cluster.Transfer(ctx, ""))
	}

	id, err := findNode(c.Cluster.Members(), r.Node)
	if err != nil {
		return err
	}
	return ClusterError(c.Cluster.Transfer(ctx, id))
}

// findNode resolves a node's name or ID to its ID. It fails if no member matches, or if several share the name.
func findNode(members []health.Member, nameOrID string) (model.NodeID, error) {
	// A new node usually has the name of the member that it replaces, but its peers learn that only a moment after it has
	// joined. Until then, a command would act on the dead member, while the operator means the running node.
	isBeingReplaced := slices.ContainsFunc(members, func(m health.Member) bool {
		return m.Name == nameOrID && health.IsPlaceholder(m.Cluster)
	})

	var matches []model.NodeID
	for _, member := range members {
		if string(member.ID) == nameOrID {
			return member.ID, nil
		}
		if member.Name == nameOrID || (member.Name == "" && isBeingReplaced) {
			matches = append(matches, member.ID)
		}

		// The new node takes the address before it becomes a member, and an election can come in between.
		successor, isReplaced := health.Successor(member.ID, member.Cluster)
		hasJoined := slices.ContainsFunc(members, func(m health.Member) bool { return m.ID == successor })
		if member.Name == nameOrID && isReplaced && !hasJoined {
			matches = append(matches, successor)
		}
	}

	switch len(matches) {
	case 0:
		err := fmt.Errorf("%w: %q; `pier cluster status` lists the nodes", cluster.ErrNodeUnknown, nameOrID)
		return "", ClusterError(err)
	case 1:
		return matches[0], nil
	default:
		return "", apierr.New(http.StatusConflict, apierr.Ambiguous,
			"%d nodes have the name %q; use one of the IDs %v", len(matches), nameOrID, matches)
	}
}

// ClusterError translates an error from package cluster for API clients. An error that the client can act on becomes an
// *apierr.Error, and a temporary failure becomes a *model.UnavailableError. Any other error, including nil, is returned
// unchanged.
func ClusterError(err error) error {
	switch {
	case errors.Is(err, cluster.ErrTokenInvalid),
		errors.Is(err, cluster.ErrTokenExpired),
		errors.Is(err, cluster.ErrTokenUsed),
		errors.Is(err, cluster.ErrOwnInvite):
		return refuse(http.StatusBadRequest, apierr.TokenInvalid, err)
	case errors.Is(err, cluster.ErrNodeUnknown):
		return refuse(http.StatusNotFound, apierr.NodeUnknown, err)
	case errors.Is(err, rotation.ErrRotating),
		errors.Is(err, rotation.ErrNotReady),
		errors.Is(err, rotation.ErrSecretAlone),
		errors.Is(err, cluster.ErrDeparting),
		errors.Is(err, cluster.ErrCantLead),
		errors.Is(err, cluster.ErrLastVoter),
		errors.Is(err, cluster.ErrUndrained):
		return refuse(http.StatusConflict, apierr.Conflict, err)
	case errors.Is(err, cluster.ErrBadSetting):
		return invalid(err)
	case errors.Is(err, health.ErrLastReplica):
		return Conflict("%v; start the node if it is down, and let `pier cluster drain` copy its blobs first; "+
			"or use --force to continue without them", err)
	case health.IsUnsafe(err):
		return Conflict("%v; repair or add a node first, or use --force to continue anyway", err)
	}
	return cluster.AsUnavailable(err)
}

// SecretStatus returns the fingerprints of the cluster's secrets, and each node's progress in rotating them. It fails
// only if the local state can't be read.
func (c RaftCluster) SecretStatus(ctx context.Context) (client.SecretStatus, error) {
	progress, err := c.Cluster.Rotator().Status(ctx)
	if err != nil {
		return client.SecretStatus{}, err
	}

	status := client.SecretStatus{
		Step:    progress.Step,
		Begun:   fsm.FromMillis(progress.Begun),
		Secrets: []client.ClusterSecret{},
		Waiting: []string{},
		Nodes:   []client.SecretNode{},
	}

	for _, secret := range progress.Secrets {
		status.Secrets = append(status.Secrets, client.ClusterSecret{
			Fingerprint: secret.Fingerprint,
			Until:       fsm.FromMillis(secret.Until),
		})
	}

	for _, node := range progress.Nodes {
		name := cmp.Or(node.Name, string(node.ID))
		if progress.Waits && !node.Done {
			status.Waiting = append(status.Waiting, name)
		}

		status.Nodes = append(status.Nodes, client.SecretNode{
			ID:      string(node.ID),
			Name:    name,
			Done:    node.Done,
			Secrets: append([]string{}, node.Secrets...),
			Fault:   node.Fault,
		})
	}

	ca, err := c.Certs.CA()
	if err == nil && c.Certs.UsesCA() {
		status.CA = ca.Fingerprint()
	}
	return status, nil
}

// RotateSecret starts replacing the cluster secret, and returns while the rotation continues in the background. It
// fails with status 400 if the grace period is invalid, and with status 409 if another rotation is in progress or the
// cluster isn't ready.
func (c RaftCluster) RotateSecret(ctx context.Context, r client.RotateSecretRequest) (client.SecretStatus, error) {
	grace, err := r.GracePeriod()
	if err != nil {
		return client.SecretStatus{}, invalid(err)
	}

	if err := c.Cluster.Rotator().Rotate(ctx, grace); err != nil {
		return client.SecretStatus{}, ClusterError(err)
	}
	return c.SecretStatus(ctx)
}

// DropSecret invalidates the old cluster secrets as soon as the access tokens signed with them have expired. It fails
// with status 409 if there are no old secrets.
func (c RaftCluster) DropSecret(ctx context.Context) (client.SecretStatus, error) {
	if err := c.Cluster.Rotator().Drop(ctx); err != nil {
		return client.SecretStatus{}, ClusterError(err)
	}
	return c.SecretStatus(ctx)
}

// RenewCertificates requests new certificates from the ACME server ahead of schedule, waits for them, and returns their
// expiry times. It fails with status 409 if this node doesn't use ACME, 404 if a name is unknown, and 502 if the server
// doesn't issue a certificate.
func (c RaftCluster) RenewCertificates(ctx context.Context, r client.RenewRequest) (client.Renewed, error) {
	manager := c.Certs.ACME()
	if manager == nil {
		return client.Renewed{}, Conflict("this node gets no certificates from an ACME server, " +
			"because it doesn't run with --tls acme")
	}

	expiries, err := manager.Renew(ctx, r.Names)
	switch {
	case errors.Is(err, acme.ErrUnknownName):
		return client.Renewed{}, refuse(http.StatusNotFound, apierr.NameUnknown, err)
	case errors.Is(err, acme.ErrNotIssued):
		return client.Renewed{}, apierr.New(http.StatusBadGateway, apierr.NotIssued,
			"%v; the nodes will retry, and `pier doctor` shows the result", err)
	}
	return client.Renewed{Ends: expiries}, err
}

package cluster

import (
	"errors"
	"fmt"

	"pier/internal/model"
)

// RejoinAdvice tells the operator how to bring back a node whose data directory can no longer be used. It is meant to
// be appended to an error message.
const RejoinAdvice = "stop the node, run `pier cluster rejoin` with its data directory, and start it; " +
	"it joins its cluster again as a new node"

// RepairAdvice tells the operator what to do when a node's identity file is damaged.
const RepairAdvice = "if a majority of the cluster's nodes are running, " + RejoinAdvice +
	"; if not, run `pier cluster recover`"

// These errors mean that this node can't serve a read or commit a command.
var (
	ErrNoQuorum  = model.ErrNoQuorum
	ErrBehind    = errors.New("this node is still catching up with the others")
	ErrNotMember = errors.New("this node is not a member of the cluster: it was removed, or has not joined yet")
)

// ErrUnconfirmed means that a committed change may not hold on the nodes that lack it, because no majority of the
// voters has confirmed applying it. Such nodes can renew each other's leases.
var ErrUnconfirmed = errors.New("no majority of the nodes has confirmed the change")

// Unproven returns the error for a read that this node refuses, because it can't prove that its state is current. cause
// says why, and may be nil if the node just reaches no quorum.
func Unproven(cause error) error {
	if cause != nil && !errors.Is(cause, ErrNoQuorum) {
		reason := cause.Error() + "; the node can't confirm that its tags and permissions are current; " + model.StaleRemedy
		return &model.UnavailableError{Reason: reason, Err: errors.Join(cause, model.ErrUnproven)}
	}

	reason := ErrNoQuorum.Error() + ", so it can't confirm that its tags and permissions are current; " +
		"check the network between the nodes, and start the nodes that are down; " + model.StaleRemedy
	return &model.UnavailableError{Reason: reason, Err: errors.Join(ErrNoQuorum, model.ErrUnproven)}
}

// These errors report a problem with the node's data directory. All except ErrOutdatedDisk stop the node.
var (
	// ErrOutdatedDisk means that the disk may have lost votes or log entries. The node recovers from that by itself.
	ErrOutdatedDisk = errors.New("this node's disk is outdated: a file was lost or replaced by an old copy")

	// ErrStateLost means that the Raft log can't continue the state. The node needs the result of FetchState.
	ErrStateLost = errors.New("the state file is missing, empty or too old for the Raft log")

	// ErrCopied means that two running nodes have the same identity.
	ErrCopied = errors.New("another node runs with a copy of this node's data directory; to use both, " +
		"run `pier cluster rejoin` on one of them")

	// ErrFoundedAlone means that a single-node registry that holds data was configured to join other nodes; see Dissolve.
	ErrFoundedAlone = errors.New("this node was set up as a standalone registry, " +
		"and can't join other nodes (--join) without losing its repositories, users or policies; " +
		"to keep them, start it without --join and --bootstrap-expect, and let the others join it; " +
		"to give them up, empty its data directory except for cluster.secret")

	// ErrOtherCluster means that a recovered or restored node found a running cluster among its peers.
	ErrOtherCluster = errors.New("another cluster is running at that address, " +
		"and this recovered or restored node would form a second one with different images; " +
		"to join that cluster and lose the images that only this node has, " +
		"run `pier cluster rejoin` with its data directory; " +
		"to replace that cluster, stop its nodes, run `pier cluster recover` here and start this node, " +
		"and run `pier cluster rejoin` on the others before you start them")

	// ErrSecretDiffers means that a node restored from a backup found a peer with a different secret. Without that secret,
	// the restored node can't ask whether the peer belongs to a running cluster.
	ErrSecretDiffers = errors.New("the node at that address has a different cluster secret than this restored node; " +
		"copy that node's cluster.secret to this node's data directory, and start this node again")

	// ErrNewCluster means that a node that was reset has joined a different cluster than the one it came from.
	ErrNewCluster = errors.New("this node was reset and has joined another registry, " +
		"which lacks its images or users; to get them back, stop all nodes of the new registry, " +
		"and run `pier cluster recover` with this node's data directory; to give them up, empty that directory")

	// ErrLeft means that the node is no longer part of its cluster, and must be reset before it can start again.
	ErrLeft = errors.New("this node has left its cluster, was removed, " +
		"or found another cluster after a recovery or restore; to use it again, " + RejoinAdvice)
)

// These errors are the other reasons for rejecting a change to the cluster's members, leader or settings.
var (
	ErrLastVoter = errors.New("no other node votes, so there would be no quorum without this one; add a node first")
	ErrDeparting = errors.New("another drain, leave or removal of this node is under way; " +
		"`pier cluster status` shows what it is waiting for")
	ErrUndrained   = errors.New("the node was undrained in the meantime; run the command again")
	ErrBadSetting  = errors.New("the setting can't be applied")
	ErrCantLead    = errors.New("can't transfer leadership")
	ErrNodeUnknown = errors.New("no such node")
)

// These errors mean that an invite can't be used to join a cluster.
var (
	ErrNoContact    = errors.New("can't connect to a node of the inviting cluster")
	ErrTokenInvalid = errors.New("not an invite; use the whole line that `pier cluster invite` prints")
	ErrTokenExpired = errors.New("the invite has expired; make a new one with `pier cluster invite`")
	ErrOwnInvite    = errors.New("the invite names this node's own address; " +
		"run `pier cluster join` on the new node; if this is the new node, " +
		"restart the other one with --cluster-listen and --cluster-advertise, and make a new invite")
	ErrTokenUsed = errors.New("the invite is unknown, used or revoked, " +
		"or its creator's credentials are no longer valid; make a new one with `pier cluster invite`")
)

var (
	// errNotLeader tells the caller to look up the current leader and retry.
	errNotLeader = errors.New("this node is not the leader")
	// errSilent means that a member hasn't responded to this node's last probe.
	errSilent = errors.New("the node doesn't respond")
	// errRemoved tells the calling node that it was removed. A member returns it only once the removal is committed.
	errRemoved = errors.New("the calling node was removed from the cluster")
)

// unreachable returns the error for a node that can't be reached at the address that it advertises.
func unreachable(address string) error {
	return fmt.Errorf("a node advertises %s, but can't be reached at that address from here; "+
		"several machines may have the same host name; "+
		"restart each node with a --cluster-advertise address at which the others can reach it", address)
}

// BehindError means that this node can reach a majority, but hasn't applied all acknowledged commands yet. It matches
// ErrBehind.
type BehindError struct {
	// Leader is the current leader or, if no node can write, a node with a newer state. It is empty if there is no such
	// node besides this one.
	Leader model.NodeID
	// Err is the cause. An error from package disk means that waiting won't help.
	Err error
}

// Error returns the text of ErrBehind, followed by the cause.
func (e *BehindError) Error() string { return fmt.Sprintf("%v (%v)", ErrBehind, e.Err) }

// Unwrap returns ErrBehind and the cause, so that errors.Is matches either error.
func (e *BehindError) Unwrap() []error { return []error{ErrBehind, e.Err} }

// rootCause returns the innermost error that err wraps. That error stays the same across retries, whereas the outer
// errors mention ports and paths that change.
func rootCause(err error) error {
	for {
		inner := errors.Unwrap(err)
		if inner == nil {
			return err
		}
		err = inner
	}
}

// AsUnavailable wraps ErrNoQuorum and ErrNotMember in a *model.UnavailableError, because the request may succeed later
// or on another node. It returns all other errors unchanged.
func AsUnavailable(err error) error {
	switch {
	case errors.Is(err, ErrNoQuorum):
		return &model.UnavailableError{Reason: ErrNoQuorum.Error() + ": " + model.MajorityRemedy, Err: err}
	case errors.Is(err, ErrNotMember):
		return &model.UnavailableError{Reason: err.Error(), Err: err}
	default:
		return err
	}
}

// RelayTarget returns the node that can serve a request that has failed here with err, or "" if there is none.
func RelayTarget(err error) model.NodeID {
	if behind, ok := errors.AsType[*BehindError](err); ok {
		return behind.Leader
	}
	return ""
}

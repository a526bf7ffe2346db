package cluster

import (
	"errors"
	"fmt"

	"pier/internal/model"
)

// StartAnew is the advice for a node whose data directory can't be used any more.
const StartAnew = "stop it, run `pier cluster rejoin` with its data directory, and start it; " +
	"it joins its cluster again as a new node"

// Repair tells the operator what to do when a node's identity file or Raft log is damaged.
const Repair = "if most nodes of its cluster run, " + StartAnew + "; if not, run `pier cluster recover`"

// Errors that callers can recognize with errors.Is.
var (
	ErrNoQuorum     = errors.New("this node reaches no majority of the cluster")
	ErrBehind       = errors.New("this node is still catching up with the others")
	ErrNotMember    = errors.New("this node is not a member of the cluster: it was removed, or has not joined yet")
	ErrOutdatedDisk = errors.New("this node's disk is outdated: a file was lost or replaced by an old copy")
	ErrCopied       = errors.New("another node runs with a copy of this node's data directory; to use both, " +
		"run `pier cluster rejoin` on one of them")
	// ErrFoundedAlone stops a node for which the settings name other nodes, see Dissolve.
	ErrFoundedAlone = errors.New("this node has founded a registry alone, and can't join other nodes (--join) without " +
		"losing its repositories, users or policies; to keep them, start it without --join and --bootstrap-expect, " +
		"and let the others join it; to give them up, empty its data directory except for cluster.secret")
	ErrOtherCluster = errors.New("another cluster runs there, and this recovered or restored node would form a second " +
		"one with different images; to join that cluster and lose the images that only this node has, " +
		"run `pier cluster rejoin` with its data directory; " +
		"to replace that cluster, stop its nodes, run `pier cluster recover` here and start this node, " +
		"and run `pier cluster rejoin` on the others before you start them")
	// ErrSecretDiffers stops a node that was restored from a backup: without the secret of the node that it found, it
	// can't ask whether that node is in a cluster.
	ErrSecretDiffers = errors.New("the node there has another cluster secret than this restored node; " +
		"copy that node's cluster.secret to this node's data directory, and start this node again")
	ErrNewCluster = errors.New("this node was reset and has joined another registry, which lacks its images or users; " +
		"to get them back, stop all nodes of the new registry, and run `pier cluster recover` with this node's data directory; " +
		"to give them up, empty that directory")
	ErrLeft = errors.New(
		"this node has left its cluster, was removed, or found another cluster after a recovery or restore; " +
			"to use it again, " + StartAnew)
	// ErrWouldLoseQuorum, ErrWouldStopPushes and ErrLastCopy are the reasons for which an action is unsafe.
	ErrWouldLoseQuorum = errors.New("the cluster would have no quorum")
	ErrWouldStopPushes = errors.New("pushes would fail")
	ErrLastCopy        = errors.New("some blobs would have no replica left")
	ErrLastVoter       = errors.New("no other node votes, so there would be no quorum without this one; add a node first")
	ErrDeparting       = errors.New("another drain, leave or removal of this node is under way; " +
		"`pier cluster status` shows what it is waiting for")
	ErrUndrained    = errors.New("the node was undrained in the meantime; run the command again")
	ErrBadSetting   = errors.New("the setting can't be applied")
	ErrCantLead     = errors.New("can't transfer leadership")
	ErrNodeUnknown  = errors.New("no such node")
	ErrTokenInvalid = errors.New("not an invite; use the whole line that `pier cluster invite` prints")
	ErrTokenExpired = errors.New("the invite has expired; make a new one with `pier cluster invite`")
	ErrOwnInvite    = errors.New("the invite names this node's own address; run `pier cluster join` on the new node; " +
		"if this is the new node, restart the other one with --cluster-listen and --cluster-advertise, and make a new invite")
	ErrTokenUsed = errors.New(
		"the invite is unknown or was used, revoked, or ended with its maker's login; make a new one with `pier cluster invite`")
)

var (
	// errNotLeader makes a caller look for the leader again.
	errNotLeader = errors.New("this node is not the leader")
	// errRemoved tells a node that it was removed. Only members that know of the committed removal return it.
	errRemoved = errors.New("the calling node was removed from the cluster")
)

// unreachable returns the error for a node that doesn't answer at the address that it advertises.
func unreachable(address string) error {
	return fmt.Errorf("a node advertises %s, which doesn't lead to it from here; machines may have the same host name; "+
		"restart each node with its own --cluster-advertise, at which the others reach it", address)
}

// BehindError says that this node reaches a majority, but hasn't applied all that was acknowledged. It matches
// ErrBehind.
type BehindError struct {
	Leader model.NodeID // another node that leads, or ""
	Err    error        // the cause; errors of package disk say that waiting won't help
}

func (e *BehindError) Error() string { return fmt.Sprintf("%v (%v)", ErrBehind, e.Err) }

// Unwrap returns ErrBehind and the cause.
func (e *BehindError) Unwrap() []error { return []error{ErrBehind, e.Err} }

// rootCause returns the root cause of an error. The outer errors name ports and paths that differ between tries.
func rootCause(err error) error {
	for {
		inner := errors.Unwrap(err)
		if inner == nil {
			return err
		}
		err = inner
	}
}

// AsUnavailable turns ErrNoQuorum and ErrNotMember into a *model.UnavailableError, since a change may succeed later or
// at another node. It returns other errors as they are.
func AsUnavailable(err error) error {
	switch {
	case errors.Is(err, ErrNoQuorum):
		return &model.UnavailableError{Reason: ErrNoQuorum.Error() + ": " + model.MajorityRemedy, Err: err}
	case errors.Is(err, ErrNotMember):
		return &model.UnavailableError{Reason: err.Error(), Err: err}
	}
	return err
}

// IsUnsafe reports whether err refuses an action that would make pushes or pulls fail.
func IsUnsafe(err error) bool {
	return errors.Is(err, ErrWouldLoseQuorum) || errors.Is(err, ErrWouldStopPushes) || errors.Is(err, ErrLastCopy)
}

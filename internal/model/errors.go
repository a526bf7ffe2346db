package model

import (
	"cmp"
	"errors"
	"fmt"
	"time"
)

// MajorityRemedy tells the operator what to do when a node can't reach a majority of the cluster's nodes. The network
// comes first, because the node may be the only one that is cut off, and a recovery would then split the cluster.
const MajorityRemedy = "check the network between the nodes, because the others may still be working without this " +
	"one; start the nodes that are down; only if half of the nodes or more are lost for good, " +
	"run `pier cluster recover` on the one left with the newest state (`--dry-run` shows it), " +
	"and `pier cluster rejoin` on the others"

// StaleRemedy names the switch that brings pulls back on a node that can't prove that its state is current.
const StaleRemedy = "to serve pulls from this node meanwhile, with tags and permissions that may be outdated, " +
	"run `pier cluster serve-stale` on it"

// ErrUnproven means that a node has refused a read, because it can't prove that its state is current.
var ErrUnproven = errors.New("this node can't confirm that its tags and permissions are current")

// ErrNoQuorum means that a node can't get the agreement of a majority of the voters.
var ErrNoQuorum = errors.New("this node reaches no majority of the cluster")

// ErrUnavailable means that the cluster can't serve a request at the moment. Every *UnavailableError matches it.
var ErrUnavailable = errors.New("not available at the moment")

// UnavailableError explains why the cluster can't serve a request at the moment. A Raft command that fails with this
// error may nevertheless have been applied.
type UnavailableError struct {
	Reason     string        // the message for the user
	RetryAfter time.Duration // how long the client should wait before it retries; 0 means a few seconds
	Err        error         // the underlying cause, which may be nil
}

// Error returns e.Reason, or a generic message if there is no reason.
func (e *UnavailableError) Error() string { return cmp.Or(e.Reason, ErrUnavailable.Error()) }

// Unwrap returns ErrUnavailable and the cause.
func (e *UnavailableError) Unwrap() []error {
	if e.Err == nil {
		return []error{ErrUnavailable}
	}
	return []error{ErrUnavailable, e.Err}
}

// ErrNeedsUpgrade matches the errors that NeedsUpgrade and NotMigrated return.
var ErrNeedsUpgrade = errors.New("a node needs a newer version of pier")

// ErrNotFinalized refuses a feature that would keep an upgrade from being rolled back. It matches ErrNeedsUpgrade.
var ErrNotFinalized error = &UnavailableError{
	Reason: "this feature is available once the upgrade is finalized; upgrade all nodes, then run `pier cluster finalize`",
	Err:    ErrNeedsUpgrade,
}

// NeedsUpgrade returns an *UnavailableError for a change that can't be made until the named node runs a newer version
// of Pier.
func NeedsUpgrade(node string) error {
	const text = "this change needs a newer version of pier on node %s; upgrade that node, then try again"
	return &UnavailableError{Reason: fmt.Sprintf(text, node), Err: ErrNeedsUpgrade}
}

// NotMigrated returns an *UnavailableError for a change that must wait until the cluster's data has been migrated. node
// names a member for which the migration waits, or is empty if there is none.
func NotMigrated(node string) error {
	reason := "the cluster's data hasn't been migrated yet; `pier cluster status` says what that waits for"
	if node != "" {
		reason = fmt.Sprintf("the cluster accepts no changes until node %s has started with this version of pier; "+
			"upgrade or start that node, or remove it with `pier cluster remove`", node)
	}
	return &UnavailableError{Reason: reason, Err: ErrNeedsUpgrade}
}

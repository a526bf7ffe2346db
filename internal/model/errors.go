package model

import (
	"cmp"
	"errors"
	"time"
)

// MajorityRemedy is the advice for a cluster without a majority.
const MajorityRemedy = "start the nodes that are down; if half of the nodes or more are lost for good, " +
	"run `pier cluster recover` on the one left with the newest state (`--dry-run` shows it), and `pier cluster rejoin` on the others"

var (
	// ErrUnavailable matches every UnavailableError.
	ErrUnavailable = errors.New("not available at the moment")
	// ErrDrained says that a node can't leave or be drained, because the other nodes won't make enough copies.
	ErrDrained = errors.New("too many other nodes are drained or down to take this node's data; " +
		"run `pier cluster undrain NODE` for those that are drained, and start the others")
)

// UnavailableError says why the cluster can't answer now. A command that ends with it may have been applied.
type UnavailableError struct {
	Reason     string
	RetryAfter time.Duration // zero means a few seconds
	Err        error         // the cause; may be nil
}

func (e *UnavailableError) Error() string { return cmp.Or(e.Reason, ErrUnavailable.Error()) }

// Unwrap returns ErrUnavailable and the cause.
func (e *UnavailableError) Unwrap() []error {
	if e.Err == nil {
		return []error{ErrUnavailable}
	}
	return []error{ErrUnavailable, e.Err}
}

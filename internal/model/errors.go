package model

import (
	"cmp"
	"errors"
	"fmt"
	"time"
)

// MajorityRemedy is the advice for a cluster without a majority.
const MajorityRemedy = "start the nodes that are down; if half of the nodes or more are lost for good, " +
	"run `pier cluster recover` on the one left with the newest state (`--dry-run` shows it), and `pier cluster rejoin` on the others"

// ErrUnavailable matches every UnavailableError.
var ErrUnavailable = errors.New("not available at the moment")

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

// NeedsUpgrade returns the error for a change that the named node is too old to apply.
func NeedsUpgrade(node string) error {
	const text = "this change needs a newer version of pier on node %s; upgrade that node, then try again"
	return &UnavailableError{Reason: fmt.Sprintf(text, node)}
}

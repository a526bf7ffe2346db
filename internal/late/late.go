package late

import (
	"context"
	"time"

	"pier/internal/model"
)

// ErrAbandoned means that nobody waits for a change anymore. It matches model.ErrUnavailable, because an earlier
// attempt to commit the change may have succeeded.
var ErrAbandoned error = &model.UnavailableError{Reason: "the client has stopped waiting for the change"}

// A Check returns an error unless a change is still wanted. afterGap is true if this node has been paused or out of
// contact with its cluster since the change began, and the check hasn't passed since. What the node knows about its
// clients may then be outdated.
//
// A Check may run on any goroutine, but never twice at once, and only while the change is being proposed.
type Check func(ctx context.Context, afterGap bool) error

// entry is a Check that is attached to a context.
type entry struct {
	check Check
	outer *entry // the check that the context had before, or nil

	running chan struct{} // a lock that is held while check runs, and that guards since
	since   time.Time     // gaps before this time don't concern the check
}

// checks is the value that this package stores in a context.
type checks struct {
	innermost    *entry
	onlyAfterGap bool
}

type checksKey struct{}

func checksOf(ctx context.Context) checks {
	found, _ := ctx.Value(checksKey{}).(checks)
	return found
}

// WithCheck returns a context whose changes must pass check, in addition to the checks that ctx already has. began is
// the earliest time at which the change can have been requested. The checks outlast context.WithoutCancel.
func WithCheck(ctx context.Context, began time.Time, check Check) context.Context {
	all := checksOf(ctx)
	all.innermost = &entry{check: check, outer: all.innermost, running: make(chan struct{}, 1), since: began}
	return context.WithValue(ctx, checksKey{}, all)
}

// HasChecks reports whether Confirm has anything to check in ctx.
func HasChecks(ctx context.Context) bool { return checksOf(ctx).innermost != nil }

// Finish is like context.WithoutCancel, for a last step that is still due if the client has just left, such as the
// cleanup after an interrupted command. The checks of ctx then apply only after a gap, during which others may have
// built on the unfinished work.
func Finish(ctx context.Context) context.Context {
	all := checksOf(ctx)
	all.onlyAfterGap = true
	return context.WithValue(context.WithoutCancel(ctx), checksKey{}, all)
}

// WithoutChecks returns a context without the checks of ctx. It is for a change that can't undo another one, such as a
// record in the audit log.
func WithoutChecks(ctx context.Context) context.Context {
	return context.WithValue(ctx, checksKey{}, checks{})
}

// Confirm runs the checks of ctx, and returns the first error. gap is when this node was last paused or out of contact.
// Confirm is safe for concurrent use.
func Confirm(ctx context.Context, gap time.Time) error {
	all := checksOf(ctx)

	for e := all.innermost; e != nil; e = e.outer {
		if err := e.confirm(ctx, gap, all.onlyAfterGap); err != nil {
			return err
		}
	}

	return nil
}

func (e *entry) confirm(ctx context.Context, gap time.Time, onlyAfterGap bool) error {
	e.running <- struct{}{}
	defer func() { <-e.running }()

	afterGap := gap.After(e.since)
	if onlyAfterGap && !afterGap {
		return nil
	}

	if err := e.check(ctx, afterGap); err != nil {
		return err
	}

	if afterGap {
		e.since = gap
	}
	return nil
}

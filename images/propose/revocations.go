package propose

import (
	"context"
	"sync/atomic"
)

// Revocations notes whether the commands of one request have taken access away; see fsm.Revokes. The request must then
// not return before cluster.Cluster.AwaitRevocations has. Waiting at its end, rather than after each command, costs one
// lease at most, and holds up none of the queues through which commands pass. It is safe for concurrent use.
type Revocations struct{ noted atomic.Bool }

type revocationsKey struct{}

// TrackRevocations returns a context under which a Proposer reports to the returned Revocations.
func TrackRevocations(ctx context.Context) (context.Context, *Revocations) {
	r := new(Revocations)
	return context.WithValue(ctx, revocationsKey{}, r), r
}

// TakesNothingAway returns the context for a command that could revoke access, but is known not to, such as one that
// enables an account.
func TakesNothingAway(ctx context.Context) context.Context {
	return context.WithValue(ctx, revocationsKey{}, nil)
}

// Any reports whether a command has taken access away.
func (r *Revocations) Any() bool { return r.noted.Load() }

// NoteRevocation records that the request of ctx has taken access away, and reports whether that request will wait. A
// Proposer calls it for the commands with the trait fsm.Revokes. Call it for any other command that turns out to
// revoke.
func NoteRevocation(ctx context.Context) bool {
	r, isTracked := ctx.Value(revocationsKey{}).(*Revocations)
	if isTracked {
		r.noted.Store(true)
	}
	return isTracked
}

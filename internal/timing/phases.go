package timing

import (
	"context"
	"log/slog"
	"sync/atomic"
	"time"
)

// Phase is something that a request may have to wait for.
type Phase int

// These are the phases. They don't overlap, except that a request may wait for several things at once.
const (
	Queue    Phase = iota // a free slot in one of the node's limits
	CatchUp               // the local state to include the latest changes
	Commit                // a majority to store a command
	Replicas              // other nodes to report free space, or to store the blobs of a push
	Download              // another node to find a blob, or to send its first bytes
	Disk                  // the local disk to store an upload
	Upstream              // another registry to respond
)

var phaseNames = [...]string{"queue", "catch_up", "commit", "replicas", "download", "disk", "upstream"}

// Phases adds up how long one request has spent in each phase. The zero value is ready to use, and safe for concurrent
// use.
type Phases [len(phaseNames)]atomic.Int64

type phasesKey struct{}

// Attach returns a context under which Track records into p.
func (p *Phases) Attach(ctx context.Context) context.Context {
	return context.WithValue(ctx, phasesKey{}, p)
}

// Track begins a phase of the request that ctx belongs to, and returns the function that ends the phase. Outside a
// request, it does nothing.
func Track(ctx context.Context, phase Phase) (end func()) {
	start := time.Now()

	return func() {
		if p, ok := ctx.Value(phasesKey{}).(*Phases); ok {
			p[phase].Add(int64(time.Since(start)))
		}
	}
}

// Summary returns a log attribute for each phase that has taken at least a millisecond, and the sum of those phases.
func (p *Phases) Summary() (attrs []slog.Attr, total time.Duration) {
	for phase, name := range phaseNames {
		if spent := time.Duration(p[phase].Load()).Truncate(time.Millisecond); spent > 0 {
			attrs = append(attrs, slog.Duration(name, spent))
			total += spent
		}
	}

	return attrs, total
}

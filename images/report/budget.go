package report

import (
	"context"
	"time"

	"pier/internal/limits"
)

const (
	// Ordinary turns share a tenth of the node's memory, but at most maxOrdinary bytes.
	ordinaryFraction = 10
	maxOrdinary      = 128 << 20

	// A node has one large turn for each memoryPerLargeTurn bytes, and at least one.
	memoryPerLargeTurn = 1 << 30
	maxLargeTurns      = 4

	// The entries that one turn loads may take half of the node's memory, within these bounds in bytes. The lower bound
	// is enough for any one document.
	minLoaded = 96 << 20
	maxLoaded = 384 << 20

	// maxWaiting is how many calls may wait for a turn. They hold no entries meanwhile.
	maxWaiting = 4096
	// turnWait is how long a call may wait for a turn. It is long, because a large turn can take seconds.
	turnWait = 2 * time.Minute
)

// Budget limits the memory for parsing documents and for working with their entries. That work happens in turns, and
// nobody waits for a turn while holding another one. Large turns have a queue of their own, so that they neither delay
// the ordinary ones nor are overtaken by them forever. A Budget is safe for concurrent use.
type Budget struct {
	// Ordinary counts the bytes of the turns that fit into one client's share of it.
	Ordinary limits.Pool
	// Large counts the other turns.
	Large limits.Pool

	maxLoaded int64 // how many bytes of entries one turn may load
}

func newBudget(resources limits.Resources) *Budget {
	ordinary := resources.Part(ordinaryFraction, maxOrdinary)
	large := resources.Part(memoryPerLargeTurn, maxLargeTurns)

	return &Budget{
		Ordinary:  limits.Pool{Size: ordinary, Share: (ordinary + 1) / 2, Queue: maxWaiting, Wait: turnWait},
		Large:     limits.Pool{Size: large, Share: 1, Queue: maxWaiting, Wait: turnWait},
		maxLoaded: max(resources.Part(2, maxLoaded), minLoaded),
	}
}

// isLarge reports whether work that needs the given number of bytes takes a large turn.
func (b *Budget) isLarge(need int64) bool { return need > b.Ordinary.Share }

// await waits for a turn with the given number of bytes. It returns the errors of limits.Pool.Acquire.
func (b *Budget) await(ctx context.Context, client string, need int64) (*limits.Permit, error) {
	if b.isLarge(need) {
		return b.Large.Acquire(ctx, client, 1, nil)
	}
	return b.Ordinary.Acquire(ctx, client, need, nil)
}

// Client is whom a Reader works for. The zero value stands for the node's background work.
type Client struct {
	// Name selects the share of the Budget that the turns count against.
	Name string
	// StepAside, unless it is nil, is called before each wait for a large turn, with the bytes that the request's
	// inspection holds. The request can then give back what it doesn't need meanwhile, so that others can pass it.
	StepAside func(held int64)
}

type clientKey struct{}

// WithClient returns a context under which a Reader works for the client.
func WithClient(ctx context.Context, client Client) context.Context {
	return context.WithValue(ctx, clientKey{}, client)
}

func clientOf(ctx context.Context) Client {
	client, _ := ctx.Value(clientKey{}).(Client)
	return client
}

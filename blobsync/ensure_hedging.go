package blobsync

import (
	"context"
	"slices"
	"time"

	"github.com/opencontainers/go-digest"

	"pier/internal/model"
	"pier/internal/peerstats"
)

// A push doesn't wait for a node that has failed or is late, if another node could store the replica instead. It asks
// such a substitute too, and whichever replicas come first count. The surplus replica is released once the holders have
// theirs.

// hedgeSpeed is the highest speed that a push expects of another node, in bytes per second.
const hedgeSpeed = 16 << 20

// hedging is what a replicationRequest remembers about its substitutes across its attempts.
type hedging struct {
	substitutes map[digest.Digest][]model.NodeID
	failed      map[model.NodeID]bool

	rounds   int       // how often nodes were overdue; each time doubles the delay
	short    int       // the smallest number of blobs that have lacked replicas so far
	progress time.Time // when that number last fell, or nodes were last overdue
}

func newHedging(blobs int) hedging {
	return hedging{
		substitutes: make(map[digest.Digest][]model.NodeID),
		failed:      make(map[model.NodeID]bool),
		short:       blobs,
		progress:    time.Now(),
	}
}

// noteProgress records how many blobs still lack replicas.
func (h *hedging) noteProgress(short int) {
	if short < h.short {
		h.short = short
		h.progress = time.Now()
	}
}

// replaceFailed asks a substitute for each replica that a failed node owes. It does so once for each node.
func (a *replicationAttempt) replaceFailed(ctx context.Context, id model.NodeID) {
	if !a.replacesLateNodes || a.hedging.failed[id] {
		return
	}
	a.hedging.failed[id] = true

	a.askSubstitutes(ctx, func(b *shortBlob) []model.NodeID {
		return slices.DeleteFunc(b.unconfirmed(), func(other model.NodeID) bool { return other != id })
	})
}

// hedgeIfOverdue asks a substitute for each blob if the request has made no progress for too long. It returns the time
// until the next check.
func (a *replicationAttempt) hedgeIfOverdue(ctx context.Context) time.Duration {
	delay, hasSubstitute := a.hedgeDelay()
	if !hasSubstitute {
		return lostCheckDelay
	}

	left := delay<<min(a.hedging.rounds, maxDoublings) - time.Since(a.hedging.progress)
	if left > 0 {
		return min(left, peerstats.MinHedgeDelay)
	}

	a.hedging.rounds++
	a.hedging.progress = time.Now()
	a.askSubstitutes(ctx, (*shortBlob).unconfirmed)

	return peerstats.MinHedgeDelay
}

// hedgeDelay returns how long the remaining replicas may take. That is several times as long as the fastest substitute
// would usually need. It returns false if no blob has a substitute.
func (a *replicationAttempt) hedgeDelay() (time.Duration, bool) {
	var bytes int64
	substitutes := make(map[model.NodeID]bool)

	for _, b := range a.short {
		bytes += b.Size
		if id := a.substituteFor(b, b.unconfirmed()); id != "" {
			substitutes[id] = true
		}
	}

	var delays []time.Duration
	for id := range substitutes {
		peer := a.s.cfg.PeerStats.Of(id)

		speed := float64(hedgeSpeed)
		for _, limit := range []float64{peer.Speed, float64(a.s.cfg.Rate)} {
			if limit > 0 && bytes > smallBlob {
				speed = min(speed, limit/slowdownFactor)
			}
		}

		delays = append(delays, peer.HedgeDelay()+time.Duration(float64(bytes)/speed*float64(time.Second)))
	}

	if len(delays) == 0 {
		return 0, false
	}
	return slices.Min(delays), true
}

// askSubstitutes asks one more node for each blob, in place of one of the nodes that late returns for that blob.
func (a *replicationAttempt) askSubstitutes(ctx context.Context, late func(*shortBlob) []model.NodeID) {
	a.ask(ctx, ensureEndpoint, func(b *shortBlob) []model.NodeID {
		id := a.substituteFor(b, late(b))
		if id == "" {
			return nil
		}

		b.asked = append(b.asked, id)
		a.hedging.substitutes[b.Digest] = append(a.hedging.substitutes[b.Digest], id)
		return []model.NodeID{id}
	})
}

// substituteFor returns the highest-ranking node whose replica would let a push do without one of the late nodes, or ""
// if there is none. For example, no node in this zone can replace the only node in another zone.
func (a *replicationAttempt) substituteFor(b *shortBlob, late []model.NodeID) model.NodeID {
	isUsable := func(n model.Node) bool {
		seemsAble := a.canStore(n) && !a.hedging.failed[n.ID] && !slices.Contains(late, n.ID)
		return seemsAble || slices.Contains(b.replicas, n.ID)
	}

	for _, id := range without(a.layout.Targets(b.Digest, isUsable), b.asked) {
		for _, replaced := range late {
			if a.layout.Durable(append(without(b.asked, []model.NodeID{replaced}), id)) {
				return id
			}
		}
	}

	// Any node will do for a second copy, even one that seemed to be down, because there is no further attempt.
	if rest := without(a.layout.Active(), b.asked); a.isSecondCopy && len(late) > 0 && len(rest) > 0 {
		return rest[0]
	}

	return ""
}

// unconfirmed returns the nodes that were asked for a replica, but haven't confirmed it yet.
func (b *shortBlob) unconfirmed() []model.NodeID { return without(b.asked, b.replicas) }

package mirror

import (
	"context"
	"fmt"
	"time"

	"pier/images/remote"
	"pier/internal/wait"
)

// A request that was sent before a pull arrived may miss a push that came before the pull. A tag is therefore checked
// in rounds, one at a time, and each pull joins the round whose request hasn't been sent yet.

const (
	// Two requests for a tag are at least gapPerPull apart for each pull that shared the first one, and at most maxGap.
	// A single client hardly notices that, while a crowd needs few requests however fast the upstream responds.
	gapPerPull = 50 * time.Millisecond
	maxGap     = time.Second
	// roundMemory is how long a tag's latest round is kept, which is longer than its request can take.
	roundMemory = 5 * time.Minute

	// slowTimeout replaces the upstream's timeout once that has been missed. It still lets the first pull after a
	// recovery get the current image from a nearby upstream.
	slowTimeout = 250 * time.Millisecond
	// slowMemory is how long slowTimeout applies after it was last missed, unless the upstream responds in time.
	slowMemory = 5 * time.Minute
	// slowUpstreamKey is the key among the cached responses that marks a whole upstream as slow.
	slowUpstreamKey = "slow"
)

// round is one request for a tag, which several pulls share.
type round struct {
	// task sends the request, and applies the response to the local tag. Its value is a resolution.
	task *task
	// sent and answered are closed at those stages of the request.
	sent, answered chan struct{}
	// metOutage is set before answered is closed. The backoff then spares the upstream, so the next round needs no gap.
	metOutage bool

	// The following fields are guarded by client.joining, and don't change once sent is closed.
	pulls    int
	sentAt   time.Time
	previous *round // It is nil for the first round, and after the request has been sent.
}

// joinRound returns the next round for a tag, and the round that has to be answered first, if any.
func (r *Repository) joinRound(ctx context.Context, move tagMove) (next, previous *round) {
	r.upstream.joining.Lock()
	defer r.upstream.joining.Unlock()

	key := r.key("round", string(move.tag)+" "+string(move.from))
	latest, _, _ := cached[*round](r.upstream.responses, key)
	if latest != nil && latest.task.hasEnded() && latest.sentAt.IsZero() {
		latest = nil // Its task was refused.
	}

	if latest != nil && latest.sentAt.IsZero() {
		latest.pulls++
		return latest, latest.previous
	}

	next = &round{sent: make(chan struct{}), answered: make(chan struct{}), pulls: 1, previous: latest}
	isBackground := remote.IsBackground(ctx)

	next.task = r.m.tasks.start(fmt.Sprintf("round %p", next), func(ctx context.Context) (any, error) {
		if isBackground {
			ctx = remote.InBackground(ctx)
		}
		return r.followTag(ctx, move, r.sendRound(ctx, move, next, latest)), nil
	})

	r.upstream.responses.put(key, next, roundMemory, 0)
	return next, latest
}

// sendRound waits for a round's turn, and then checks the tag at the upstream.
func (r *Repository) sendRound(ctx context.Context, move tagMove, next, previous *round) resolution {
	defer close(next.answered)

	if previous != nil {
		<-previous.answered
	}
	if previous != nil && !previous.metOutage {
		gap := min(time.Duration(previous.pulls)*gapPerPull, maxGap)
		_ = wait.Sleep(ctx, gap-time.Since(previous.sentAt)) // If ctx has ended, the request fails.
	}

	r.upstream.joining.Lock()
	next.sentAt = time.Now()
	next.previous = nil
	r.upstream.joining.Unlock()
	close(next.sent)

	// The previous round's response counts for as long as the settings call it fresh.
	if recent, ok := r.recentCheck(string(move.tag), move.from); ok {
		return recent
	}

	result := r.checkUpstream(ctx, string(move.tag), move.from)
	next.metOutage = remote.IsOutage(result.err())
	if !next.metOutage && time.Since(next.sentAt) < r.upstream.Timeout {
		r.noteQuick()
	}
	return result
}

// answersInTime waits for the response of a round, which may be nil. It reports false if the request has been running
// for too long, so that the pull should get the cached image.
func (r *Repository) answersInTime(ctx context.Context, awaited *round) bool {
	if awaited == nil {
		return true
	}

	select {
	case <-awaited.sent:
	case <-awaited.task.done:
		return true
	case <-ctx.Done():
		return false
	}

	limit := r.upstream.Timeout
	if r.isSlow() {
		limit = slowTimeout
	}

	select {
	case <-awaited.answered:
	case <-time.After(limit - time.Since(awaited.sentAt)):
	case <-ctx.Done():
		return false
	}

	select {
	case <-awaited.answered:
		return true
	default:
		r.noteSlow()
		return false
	}
}

// isSlow reports whether the upstream has recently missed its timeout, and hasn't responded in time since.
func (r *Repository) isSlow() bool {
	_, _, isRepositorySlow := cached[struct{}](r.upstream.responses, r.key("slow", ""))
	_, _, isUpstreamSlow := cached[struct{}](r.upstream.responses, slowUpstreamKey)

	return isRepositorySlow || isUpstreamSlow
}

// noteSlow records a missed timeout. A repository that stays slow while others work says nothing about the upstream.
func (r *Repository) noteSlow() {
	responses := r.upstream.responses

	_, _, wasRepositorySlow := cached[struct{}](responses, r.key("slow", ""))
	_, _, isUpstreamSlow := cached[struct{}](responses, slowUpstreamKey)
	if !wasRepositorySlow || isUpstreamSlow {
		responses.put(slowUpstreamKey, struct{}{}, slowMemory, 0)
	}

	// A repository isn't blamed for the slowness of another one.
	if wasRepositorySlow || !isUpstreamSlow {
		responses.put(r.key("slow", ""), struct{}{}, slowMemory, 0)
	}
}

func (r *Repository) noteQuick() {
	if r.isSlow() {
		r.upstream.responses.put(slowUpstreamKey, nil, 0, 0)
		r.upstream.responses.put(r.key("slow", ""), nil, 0, 0)
	}
}

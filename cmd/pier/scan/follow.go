package scan

import (
	"cmp"
	"context"
	"maps"
	"net/http"
	"slices"
	"time"

	"pier/api/client"
	"pier/internal/pattern"
	"pier/internal/wait"
)

const (
	// listInterval is how often Follow lists all images. That finds expired reports, mirrored images whose layers have
	// arrived, and pushes whose events were lost.
	listInterval = time.Minute
	// listPauseFactor stretches that interval in a large registry, to this multiple of the time that a listing takes.
	listPauseFactor = 100
	// untaggedInterval and untaggedPauseFactor do the same for the untagged images of gated repositories. No event
	// announces those images, and a release may be waiting for them.
	untaggedInterval    = 10 * time.Second
	untaggedPauseFactor = 10
	// firstRetry is the delay before a failed image is scanned again. It doubles with each failure, up to Options.Every.
	firstRetry = 10 * time.Minute
	// reconnectDelay is the pause after the registry has failed.
	reconnectDelay = 5 * time.Second
	// maxPendingEvents is how many pushes can wait during a scan. Further ones are left to the next listing.
	maxPendingEvents = 1000
)

// follower is the state of Follow. Losing it is harmless.
type follower struct {
	runner
	queue
	pushes   chan client.Event
	backoffs map[imageKey]backoff

	nextList, nextUntagged time.Time
}

// backoff postpones the next scan of an image that has failed.
type backoff struct {
	delay time.Duration
	until time.Time
}

// Follow scans images as they are pushed, and again whenever their reports are older than o.Every, which must be
// positive. It outlasts failures of the registry, and returns only when ctx ends or the registry rejects the
// credentials or the selection.
func Follow(ctx context.Context, api *client.Client, o Options) error {
	f := &follower{
		Options:  o,
		api:      api,
		pushes:   make(chan client.Event, maxPendingEvents),
		queue:    newQueue(),
		backoffs: map[imageKey]backoff{},
	}
	f.OnResult = func(result Result) {
		f.updateBackoff(result)
		o.OnResult(result)
	}
	removeAbandonedDirs()

	stopWatching := wait.InBackground(ctx, f.watch)
	defer stopWatching()

	rejections := []int{http.StatusBadRequest, http.StatusUnauthorized, http.StatusForbidden}
	for {
		err := f.step(ctx)

		switch {
		case ctx.Err() != nil:
			return ctx.Err()
		case slices.Contains(rejections, client.StatusOf(err)):
			return err
		case err != nil:
			f.Warn(err.Error() + "; trying again")
			f.awaitRegistry(ctx)
		}
	}
}

// awaitRegistry pauses until the registry accepts pushes, but no longer than listInterval, because a proxy may hide
// the health endpoint.
func (f *follower) awaitRegistry(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, listInterval)
	defer cancel()

	for wait.Sleep(ctx, reconnectDelay) == nil {
		if f.api.Health(ctx, true) == nil {
			return
		}
	}
}

// watch passes on push events until ctx ends. It ignores errors, because events only make scans start sooner.
func (f *follower) watch(ctx context.Context) {
	// Starting in the past covers the pushes between the first listing and the opening of the stream.
	request := client.EventsRequest{Types: "image.pushed", Since: "1m"}

	_ = wait.Retry(ctx, reconnectDelay, func() bool {
		err := f.api.StreamEvents(ctx, request, func(event client.Event) error {
			request.After = event.ID
			if f.selects(event) {
				select {
				case f.pushes <- event:
				default:
				}
			}
			return nil
		})

		if client.StatusOf(err) == http.StatusGone {
			request.After = ""
		}
		return false
	})
}

func (f *follower) selects(push client.Event) bool {
	return push.Tag != "" && slices.ContainsFunc(f.Selectors, func(s Selector) bool {
		tags := cmp.Or(s.TagPattern, s.Reference, "*")
		return pattern.Pattern(s.Pattern).Match(push.Repository) && pattern.MatchTag(push.Tag, tags)
	})
}

// step looks for images that have become due, and scans the most urgent one. If there is none, it waits.
func (f *follower) step(ctx context.Context) error {
	if !time.Now().Before(f.nextList) {
		if err := f.listAll(ctx); err != nil {
			return err
		}
	}

	if !time.Now().Before(f.nextUntagged) {
		f.listUntagged(ctx)
	}

	for range len(f.pushes) {
		f.listPushed(ctx, <-f.pushes)
	}

	if len(f.pending) == 0 {
		clear(f.lastTurn)

		select {
		case push := <-f.pushes:
			f.listPushed(ctx, push)
		case <-time.After(min(time.Until(f.nextList), time.Until(f.nextUntagged))):
		case <-ctx.Done():
		}
		return nil
	}

	return f.scanImage(ctx, f.takeNext())
}

func (f *follower) listAll(ctx context.Context) error {
	start := time.Now()

	p := newPlan()
	for _, selector := range f.Selectors {
		err := f.list(ctx, selector, p)
		if client.StatusOf(err) == http.StatusNotFound {
			f.Warn(err.Error()) // The repository or the tag may yet be pushed.
		} else if err != nil {
			return err
		}
	}

	if isFirst := f.nextList.IsZero(); isFirst {
		for _, selector := range p.Unmatched {
			f.Warn(selector.String() + " matches no image yet that this account may scan")
		}
	}

	pause := max(listInterval, listPauseFactor*time.Since(start))
	f.nextList = time.Now().Add(min(pause, f.Every, time.Hour))

	// An image that hasn't been retried for this long is probably gone.
	maps.DeleteFunc(f.backoffs, func(_ imageKey, b backoff) bool { return time.Since(b.until) > f.Every })

	// Leave the images at a release gate to listUntagged, which puts them ahead of these.
	f.enqueue(slices.DeleteFunc(p.due, mayAwaitRelease))
	return nil
}

// listUntagged adds the images that may be waiting at a release gate. It leaves the reporting of errors to listAll.
func (f *follower) listUntagged(ctx context.Context) {
	start := time.Now()

	p := newPlan()
	p.onlyUntagged = true
	for _, selector := range f.Selectors {
		_ = f.list(ctx, selector, p)
	}

	// The upper limit keeps one request that hangs from delaying the next releases.
	pause := max(untaggedInterval, untaggedPauseFactor*time.Since(start))
	f.nextUntagged = time.Now().Add(min(pause, listInterval))
	f.enqueue(p.due)
}

// listPushed adds a pushed image if it is due. After an error, the next listing finds the image if it still exists.
func (f *follower) listPushed(ctx context.Context, push client.Event) {
	p := newPlan()
	if err := f.list(ctx, Selector{Pattern: push.Repository, Reference: push.Tag}, p); err == nil {
		f.enqueue(p.due)
	}
}

// enqueue adds the targets that are neither waiting nor postponed.
// New images, and those that may be waiting at a release gate, go ahead of their namespace's backlog.
func (f *follower) enqueue(due []client.ScanTarget) {
	due = slices.DeleteFunc(due, func(t client.ScanTarget) bool {
		return f.queued[keyOf(t)] || time.Now().Before(f.backoffs[keyOf(t)].until)
	})
	for _, target := range due {
		f.queued[keyOf(target)] = true
	}

	hasBacklog := len(f.pending) > 0

	var urgent []client.ScanTarget
	for _, copies := range inOrder(due) {
		if hasBacklog && slices.ContainsFunc(copies, isUrgent) {
			urgent = append(urgent, copies...)
		} else {
			f.pending = append(f.pending, copies...)
		}
	}
	f.pending = slices.Insert(f.pending, 0, urgent...)
}

func isUrgent(t client.ScanTarget) bool {
	switch {
	case t.Failure != nil:
		return false
	case isUntagged(t):
		return mayAwaitRelease(t) && (t.Report == nil || t.Expiring)
	}
	return t.Report == nil
}

// mayAwaitRelease reports whether an image is among those that listUntagged finds.
func mayAwaitRelease(t client.ScanTarget) bool { return isUntagged(t) && (t.Gated || !t.Pulled) }

// isUntagged reports whether an image has no tag, and isn't in use either.
func isUntagged(t client.ScanTarget) bool { return len(t.Tags) == 0 && !t.InUse }

func (f *follower) updateBackoff(result Result) {
	key := imageKey{result.Repository, result.Digest}
	if result.Status == Scanned {
		delete(f.backoffs, key)
		return
	}

	delay := wait.Backoff{First: firstRetry, Longest: f.Every}.After(f.backoffs[key].delay)
	f.backoffs[key] = backoff{delay: delay, until: time.Now().Add(delay)}
}

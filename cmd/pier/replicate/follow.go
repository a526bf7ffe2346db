package replicate

import (
	"context"
	"errors"
	"net/http"
	"strings"
	"sync"
	"time"

	"pier/api/client"
	"pier/fsm"
	"pier/images/remote"
	"pier/images/transfer"
	"pier/internal/logqueue"
	"pier/internal/oci"
	"pier/internal/wait"
)

const (
	// pollInterval is how often Follow asks for new events. Unlike a stream, each response proves that nothing was missed.
	pollInterval = 2 * time.Second
	// emptyInterval replaces Options.Every while the patterns match nothing.
	emptyInterval = 30 * time.Second
	// reposAtOnce is how many repositories are copied at a time.
	reposAtOnce = 4
)

// outageBackoff says how long no attempt starts after either registry has failed as a whole.
var outageBackoff = wait.Backoff{First: time.Second, Longest: 30 * time.Second}

// Options control Follow. All functions are required, and only one of them is called at a time.
type Options struct {
	transfer.Selection
	// Every is the interval at which all selected images are compared. It must be positive.
	Every time.Duration
	// Connect returns the client for the destination. It is called again if its error matches transfer.ErrUnreachable.
	Connect func(context.Context) (*remote.Client, error)

	// OnAttempt receives the result of each attempt that has copied something or left something out.
	OnAttempt func(Attempt)
	// OnCurrent receives a time before which all changes are known to have reached the destination. It is the Unix
	// epoch until the first comparison of all images is complete. It stands still while the patterns match nothing. Images
	// that a signature policy holds back don't count, nor does a change without an event before a comparison.
	OnCurrent func(time.Time)
	// Warn reports a failure of either registry.
	Warn func(text string)
}

// Attempt is the result of copying the images of one repository that were due.
type Attempt struct {
	// Repository is the name in the source.
	Repository string `json:"repository"`
	transfer.Result
}

// follower is the state of Follow, which only its own goroutine uses. Losing it is harmless.
type follower struct {
	Options
	api        *client.Client
	replicator *transfer.Replicator
	queue      queue

	attempts sync.WaitGroup
	ended    chan ending
	warnings logqueue.Repeats

	cursor    string    // the position in the source's events, or "" if it isn't known
	seenUntil time.Time // All changes before this time are in the queue, or have been copied.
	nextPass  time.Time // when all images are compared again
	// selectsNothing is set if no pattern matched a repository at the last comparison.
	selectsNothing bool

	pause       time.Duration
	pausedUntil time.Time
}

// ending is how an attempt has ended.
type ending struct {
	task   *task
	result transfer.Result
	failed []string // the tags to try again, or wholeRepository
	err    error    // why the attempt has ended early
}

// Follow copies the selected images, and then each change to them. It outlasts failures of either registry, and returns
// only when ctx ends, when the destination's settings are invalid, or when the source rejects the credentials.
func Follow(ctx context.Context, api *client.Client, o Options) error {
	f := &follower{
		Options:   o,
		api:       api.Strict(),
		queue:     newQueue(),
		ended:     make(chan ending, reposAtOnce),
		seenUntil: time.Unix(0, 0),
	}

	destination, err := f.connect(ctx)
	if err != nil {
		return err
	}
	defer destination.CloseIdleConnections()
	f.replicator = transfer.NewReplicator(f.api, destination, transfer.ReplicateOptions{Selection: o.Selection})

	defer f.attempts.Wait()
	ctx, stop := context.WithCancel(ctx)
	defer stop()

	return f.run(ctx)
}

// connect waits until the destination is reachable.
func (f *follower) connect(ctx context.Context) (destination *remote.Client, err error) {
	waitErr := outageBackoff.Retry(ctx, func() bool {
		destination, err = f.Connect(ctx)
		if !errors.Is(err, transfer.ErrUnreachable) {
			return true
		}

		f.warn(ctx, err)
		return false
	})
	if waitErr != nil {
		return nil, waitErr
	}
	return destination, err
}

func (f *follower) run(ctx context.Context) error {
	poll := time.NewTimer(0)
	defer poll.Stop()

	for {
		select {
		case <-ctx.Done():
			return ctx.Err()

		case e := <-f.ended:
			f.finish(ctx, e)

		case <-poll.C:
			err := f.poll(ctx)
			if isRejection(err) {
				err = f.poll(ctx) // This tries the credentials themselves, instead of an earlier token.
			}
			if isRejection(err) {
				return err
			}
			if err != nil {
				f.warn(ctx, err)
			}

			f.queue.addRetries()
			f.OnCurrent(f.queue.currentAt(f.seenUntil))
			poll.Reset(pollInterval)
		}

		f.startAttempts(ctx)
	}
}

// isRejection reports whether the source refuses the credentials. A proxy's error page doesn't count.
func isRejection(err error) bool {
	refusal, ok := errors.AsType[*client.Error](err)
	if !ok || refusal.IsForeign {
		return false
	}
	return refusal.Status == http.StatusUnauthorized || refusal.Status == http.StatusForbidden
}

// poll adds all work to the queue that has become due since the last poll.
func (f *follower) poll(ctx context.Context) error {
	start := time.Now()

	if f.cursor != "" {
		err := f.readEvents(ctx)
		if client.StatusOf(err) == http.StatusGone {
			f.cursor = "" // The events have been discarded, or the source has been restored from a backup.
		} else if err != nil {
			return err
		}
	}

	if f.cursor == "" {
		// The cursor is taken first, so that the events cover every change that the comparison misses.
		page, err := client.ListEvents.Do(ctx, f.api, client.EventsRequest{After: client.CursorNow})
		if err != nil {
			return err
		}
		if err := f.addAll(ctx, f.seenUntil); err != nil {
			return err
		}
		f.cursor = page.Next
	}

	// A routine comparison is no sign that the destination is behind, unless the last one found nothing.
	if !start.Before(f.nextPass) {
		var since time.Time
		if f.selectsNothing {
			since = f.seenUntil
		}

		if err := f.addAll(ctx, since); err != nil {
			return err
		}
	}

	// An empty list proves nothing, because the account may have lost its permissions.
	if !f.selectsNothing {
		f.seenUntil = start
	}
	return nil
}

// addAll makes all selected repositories due. since is like task.since.
func (f *follower) addAll(ctx context.Context, since time.Time) error {
	repos, unmatched, err := f.replicator.Repositories(ctx)
	if err != nil {
		return err
	}

	for _, repo := range repos {
		f.queue.add(repo, wholeRepository, since)
	}
	for _, note := range unmatched {
		if f.warnings.Allow(note.Image) {
			f.Warn(note.Image + ": " + note.Text)
		}
	}

	f.selectsNothing = len(unmatched) == len(f.Patterns)
	f.nextPass = time.Now().Add(f.Every)
	if f.selectsNothing {
		f.nextPass = time.Now().Add(min(f.Every, emptyInterval))
	}
	return nil
}

func (f *follower) readEvents(ctx context.Context) error {
	types := []string{fsm.EventPushed, fsm.EventAttached, fsm.EventRepoRenamed, fsm.EventRepoRestored}

	for {
		page, err := client.ListEvents.Do(ctx, f.api, client.EventsRequest{After: f.cursor, Types: strings.Join(types, " ")})
		if err != nil {
			return err
		}

		for _, event := range page.Events {
			f.addEvent(event)
		}

		f.cursor = page.Next
		if !page.More {
			return nil
		}
	}
}

func (f *follower) addEvent(event client.Event) {
	repo := event.Repository

	switch {
	case event.To != "" && f.SelectsRepository(event.To):
		f.queue.addUrgent(event.To, wholeRepository, f.seenUntil)

	case event.Type == fsm.EventPushed && f.SelectsTag(repo, event.Tag):
		f.queue.addUrgent(repo, event.Tag, f.seenUntil)

	case event.Type == fsm.EventAttached && f.SelectsRepository(repo):
		for _, reference := range []string{event.Tag, event.Subject} {
			if reference != "" {
				f.queue.addUrgent(repo, reference, f.seenUntil)
			}
		}
	}
}

func (f *follower) startAttempts(ctx context.Context) {
	for len(f.queue.running) < reposAtOnce && !time.Now().Before(f.pausedUntil) {
		t := f.queue.take()
		if t == nil {
			return
		}
		f.attempts.Go(func() { f.ended <- f.attempt(ctx, t) })
	}
}

// attempt runs in a goroutine of its own.
func (f *follower) attempt(ctx context.Context, t *task) ending {
	e := ending{task: t}

	e.result, e.err = f.replicator.CopyRepository(ctx, t.repo, t.changed(), func(outcome transfer.Outcome) {
		if outcome.Err != nil && !isHeldBack(outcome.Err) {
			e.failed = append(e.failed, retryOf(outcome.Name))
		}
	})
	return e
}

// isHeldBack reports whether the source's signature policy blocks an image. Such an image needs no retries, because its
// signature will cause an event.
func isHeldBack(err error) bool {
	refusal, ok := errors.AsType[*client.Error](err)
	return ok && refusal.Rule == "signers"
}

// retryOf returns the reference that repeats the work of a failure. Only an ordinary tag stands for itself, because
// anything else may have been reached through several images, whose tags can move in the meantime.
func retryOf(name string) string {
	ref := oci.SplitReference(name)
	_, isAttachment := fsm.SubjectOfTag(oci.Tag(ref.Tag))

	if ref.Tag == "" || isAttachment || ref.Digest != "" {
		return wholeRepository
	}
	return ref.Tag
}

func (f *follower) finish(ctx context.Context, e ending) {
	r := e.result
	if r.Added+r.Moved+r.Referrers+r.Failed+len(r.Notes) > 0 || r.Blobs > 0 {
		f.OnAttempt(Attempt{Repository: e.task.repo, Result: r})
	}

	if e.err == nil {
		f.queue.finish(e.task, e.failed)
		f.pause = 0
		return
	}

	f.warn(ctx, e.err)
	f.queue.putBack(e.task)

	// Concurrent attempts count as one failure.
	if !time.Now().Before(f.pausedUntil) {
		f.pause = outageBackoff.After(f.pause)
		f.pausedUntil = time.Now().Add(f.pause)
	}
}

func (f *follower) warn(ctx context.Context, err error) {
	if ctx.Err() == nil && f.warnings.Allow(logqueue.WithoutNumbers(err.Error())) {
		f.Warn(err.Error() + "; trying again")
	}
}

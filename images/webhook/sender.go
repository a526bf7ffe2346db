package webhook

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strconv"
	"sync"
	"time"

	"pier/fsm"
	"pier/internal/limits"
	"pier/internal/wait"
)

const (
	// pollInterval is how often the Sender checks whether the webhooks or the leader have changed.
	pollInterval = 250 * time.Millisecond
	// saveInterval is the minimum time between two writes of the positions to the replicated state.
	saveInterval = time.Second

	// maxRejections is how many times a receiver may reject an event before the event is skipped.
	maxRejections = 3
)

var deliveryBackoff = wait.Backoff{First: time.Second, Longest: 5 * time.Minute}

// Attempt is the key under which delivery attempts are counted: the name of the webhook, and the outcome.
type Attempt struct {
	Webhook string
	Result  string // delivered, failed or skipped
}

// Sender delivers events to all webhooks while this node is the leader.
type Sender struct {
	cfg    Config
	recent *deliveryLog
	// filtering limits the CPU time that the webhooks of one team can spend on selecting their events.
	filtering limits.Pool

	// Only the goroutine of Run uses these fields.
	running    map[string]*delivery // keyed by webhook name; nil while this node isn't sending
	saved      positions            // the positions as they are stored in the replicated state
	generation uint64               // the generation of the document that stores the positions
	savedAt    time.Time

	mu       sync.Mutex
	current  positions // the positions including progress that hasn't been saved yet
	attempts map[Attempt]int64
}

// delivery is a handle to the goroutine that sends the events of one webhook.
type delivery struct {
	generation uint64 // the generation of the webhook settings that the goroutine uses
	stop       func() // cancels the goroutine and waits for it to exit
}

// Attempts returns how many delivery attempts this node has made since it started, by webhook and outcome. It is safe
// to call concurrently with Run.
func (s *Sender) Attempts() map[Attempt]int64 {
	s.mu.Lock()
	defer s.mu.Unlock()

	return maps.Clone(s.attempts)
}

// Run delivers events whenever this node is the leader, until ctx ends. Failures are logged and retried later, so Run
// always returns nil.
func (s *Sender) Run(ctx context.Context) error {
	defer s.stopAll()

	for {
		changed := s.cfg.State.Changed()
		hooks, err := list(s.cfg.State)
		if err == nil {
			s.recent.keepOnly(hooks)
		}

		shouldSend := err == nil && len(hooks) > 0 && s.cfg.Log.Leading()
		switch {
		case !shouldSend:
			s.stopAll()
		case s.running == nil:
			s.takeOver(ctx)
		default:
			s.reconcile(ctx, hooks)
			s.save(ctx)
		}

		// Without webhooks, there is nothing to poll for until the state changes.
		if len(hooks) == 0 {
			select {
			case <-changed:
			case <-ctx.Done():
			}
		}

		if wait.Sleep(ctx, pollInterval) != nil {
			return nil
		}
	}
}

// takeOver prepares this node for sending by loading the positions that the previous leader has saved. If that fails,
// s.running stays nil, and Run tries again.
func (s *Sender) takeOver(ctx context.Context) {
	if err := s.cfg.Log.Current(ctx); err != nil {
		return
	}

	saved, generation, err := readPositions(s.cfg.State)
	if err != nil {
		s.cfg.Logger.Error("can't read the positions of the webhooks", "err", err)
		return
	}

	s.running = make(map[string]*delivery)
	s.saved = saved
	s.generation = generation

	s.mu.Lock()
	defer s.mu.Unlock()

	s.current = maps.Clone(saved)
}

func (s *Sender) stopAll() {
	for _, d := range s.running {
		d.stop()
	}
	s.running = nil
}

// reconcile stops the deliveries of webhooks that were changed, paused or removed, and starts a delivery for every
// active webhook that lacks one.
func (s *Sender) reconcile(ctx context.Context, hooks []Webhook) {
	for name, d := range s.running {
		isStillWanted := slices.ContainsFunc(hooks, func(hook Webhook) bool {
			return hook.Generation == d.generation && !hook.Paused
		})
		if !isStillWanted {
			d.stop()
			delete(s.running, name)
		}
	}

	s.mu.Lock()
	defer s.mu.Unlock()

	// Building a new map drops the positions of removed webhooks.
	current := make(positions, len(hooks))
	for _, hook := range hooks {
		position := s.current.of(hook)
		current[hook.Name] = position

		if s.running[hook.Name] == nil && !hook.Paused {
			s.running[hook.Name] = s.startDelivery(ctx, hook, position)
		}
	}
	s.current = current

	maps.DeleteFunc(s.attempts, func(attempt Attempt, _ int64) bool {
		_, exists := current[attempt.Webhook]
		return !exists
	})
}

// startDelivery starts the goroutine that sends a webhook's events, beginning at the given position.
func (s *Sender) startDelivery(ctx context.Context, hook Webhook, from Position) *delivery {
	ctx, cancel := context.WithCancel(ctx)

	var wg sync.WaitGroup
	wg.Go(func() { s.deliverAll(ctx, newReceiver(hook, s.cfg), from) })

	stop := func() {
		cancel()
		wg.Wait()
	}
	return &delivery{generation: hook.Generation, stop: stop}
}

// save writes the positions to the replicated state if they have changed, at most once per saveInterval. The write
// fails if another node has saved positions in the meantime, so that a deposed leader can't move the positions back.
func (s *Sender) save(ctx context.Context) {
	s.mu.Lock()
	current := maps.Clone(s.current)
	s.mu.Unlock()

	if maps.Equal(current, s.saved) || time.Since(s.savedAt) < saveInterval {
		return
	}
	s.savedAt = time.Now()

	result, err := s.cfg.Log.Propose(ctx, fsm.PutDocument{Document: current.document(), Expected: s.generation})
	if fsm.IsDocumentConflict(err) {
		s.stopAll() // Another node has saved positions. Stopping makes Run load them with takeOver.
		return
	}
	if err != nil {
		return // Run calls save again shortly.
	}

	if stored, ok := result.(fsm.DocumentResult); ok {
		s.saved = current
		s.generation = stored.Generation
	}
}

// record updates the position of a webhook in memory. Unless result is empty, it also counts an attempt.
func (s *Sender) record(name string, position Position, result string) {
	s.mu.Lock()
	defer s.mu.Unlock()

	s.current[name] = position
	if result == "" {
		return
	}

	if s.attempts == nil {
		s.attempts = make(map[Attempt]int64)
	}
	s.attempts[Attempt{Webhook: name, Result: result}]++
}

// deliverAll sends the events that follow a position, and then new events as they occur, until ctx ends.
func (s *Sender) deliverAll(ctx context.Context, r *receiver, position Position) {
	defer r.http.CloseIdleConnections()

	// Receivers recognize repeated events by their IDs, so nothing is sent without the prefix.
	idPrefix, err := s.cfg.State.EventPrefix(ctx)
	for err != nil && wait.Sleep(ctx, time.Second) == nil {
		idPrefix, err = s.cfg.State.EventPrefix(ctx)
	}

	for ctx.Err() == nil {
		changed := s.cfg.State.Changed()
		events, selected, completeAfter := s.readBatch(ctx, r.Webhook, position.After)

		for _, event := range events {
			if event.Sequence <= position.After {
				continue // The last chat message has covered the event.
			}

			position.skipLost(event, completeAfter)
			through := event.Sequence

			if visible, isSelected := selected[event.Sequence]; isSelected {
				next := message{Event: visible}
				if r.Format == FormatSlack && visible.Findings != nil {
					next, through = s.collect(ctx, r, visible, &position)
				}

				id := idPrefix + strconv.FormatUint(next.Sequence, 10)
				if !s.deliver(ctx, r, id, next, &position) {
					return
				}
			}

			position.advancePast(through)
			s.record(r.Name, position, "")
		}

		if len(events) == 0 {
			select {
			case <-changed:
			case <-ctx.Done():
			}
		}
	}
}

// readBatch returns the next few events, those of them that a webhook selects, and the result of CompleteAfter. It
// returns nothing if ctx ends or the state can't be read.
func (s *Sender) readBatch(
	ctx context.Context, hook Webhook, after uint64,
) (events []fsm.Event, selected map[uint64]fsm.Event, completeAfter uint64) {
	const batchSize = 100

	if hook.Namespace != "" {
		turn, err := s.filtering.Acquire(ctx, string(hook.Namespace), 1, nil)
		if err != nil {
			return nil, nil, 0
		}
		defer turn.ReleaseAndRest()
	}

	events, stored, _ := s.cfg.State.Events(after, batchSize)

	selected = make(map[uint64]fsm.Event)
	for _, event := range events {
		if visible, isSelected := hook.selects(event); isSelected {
			selected[event.Sequence] = visible
		}
	}
	return events, selected, hook.CompleteAfter(stored)
}

// deliver sends a message, retrying with exponential backoff until the receiver accepts it or has rejected it
// maxRejections times. It records each outcome in position, and reports false if ctx ends first.
func (s *Sender) deliver(ctx context.Context, r *receiver, id string, m message, position *Position) bool {
	rejections := 0

	for attempt := 1; ; attempt++ {
		if !s.awaitLeading(ctx) || !s.awaitActive(ctx, r.Webhook) {
			return false
		}

		result := r.send(ctx, id, m)
		now := time.Now().UTC()

		wasInterrupted := result.Failure != "" && ctx.Err() != nil
		if wasInterrupted {
			return false
		}
		s.recent.add(r.Webhook, m, result)

		if result.Failure == "" {
			position.Delivered = m.Sequence
			position.DeliveredAt = now
			s.record(r.Name, *position, "delivered")
			return true
		}

		if result.isRejection() {
			rejections++
		}
		if rejections == maxRejections {
			s.cfg.Logger.Warn("skipping an event that the webhook's receiver keeps rejecting",
				"webhook", r.Name, "event", id, "err", result.Failure)
			position.Skipped += m.countEvents()
			position.Rejection = result.Failure
			s.record(r.Name, *position, "skipped")
			return true
		}

		isFirstFailure := position.Failure == ""
		if isFirstFailure {
			s.cfg.Logger.Warn("webhook delivery failed; will retry", "webhook", r.Name, "event", id, "err", result.Failure)
		}

		delay := max(deliveryBackoff.Nth(attempt), result.retryAfter)
		position.Failure = result.Failure
		position.FailsSince = cmp.Or(position.FailsSince, now)
		position.NextTry = now.Add(delay)
		s.record(r.Name, *position, "failed")

		if err := wait.Sleep(ctx, delay); err != nil {
			return false
		}
	}
}

// awaitLeading blocks while this node isn't the leader, and reports false if ctx ends first. Run stops the deliveries
// of a former leader too, but it may be stuck in save for ten seconds, while the new leader sends the same events.
func (s *Sender) awaitLeading(ctx context.Context) bool {
	return wait.Retry(ctx, pollInterval, s.cfg.Log.Leading) == nil
}

// awaitActive blocks while the stored webhook is paused, removed or newer than hook, and reports false once ctx has
// ended. Run takes a moment to stop the delivery after such a change, and no later event may be sent with the old
// settings in the meantime.
func (s *Sender) awaitActive(ctx context.Context, hook Webhook) bool {
	for {
		changed := s.cfg.State.Changed()
		stored, _, _ := s.cfg.State.Document(fsm.KindWebhook, hook.Name)
		_, paused, _ := s.cfg.State.Document(fsm.KindPaused, hook.Name)

		if !paused && stored.Generation == hook.Generation {
			return ctx.Err() == nil
		}

		select {
		case <-changed:
		case <-ctx.Done():
			return false
		}
	}
}

package webhook

import (
	"cmp"
	"context"
	"encoding/json"
	"maps"
	"slices"
	"strconv"
	"sync"
	"time"

	"pier/fsm"
	"pier/internal/wait"
)

const (
	// pollInterval is the time between two looks at the webhooks and at this node's role.
	pollInterval = 250 * time.Millisecond
	// saveInterval is the time between two saves of the positions.
	saveInterval = time.Second
	// The pause after a failed attempt doubles from minBackoff to maxBackoff.
	minBackoff, maxBackoff = time.Second, 5 * time.Minute
	// maxRejections is how often a receiver may reject an event before it is skipped.
	maxRejections = 3
)

// Attempt is a kind of request that a node has made.
type Attempt struct {
	Webhook string
	Result  string // delivered, failed or skipped
}

// Sender delivers events while its node leads.
type Sender struct {
	cfg Config

	// Only Run uses these.
	running    map[string]*delivery // nil while the node doesn't send
	saved      positions
	generation uint64 // of the document with saved
	savedAt    time.Time

	mu       sync.Mutex
	current  positions
	attempts map[Attempt]int64
}

// delivery is the goroutine of one webhook.
type delivery struct {
	generation uint64 // of the webhook
	stop       func() // also waits for its end
}

// Attempts counts the requests of this node since it started.
func (s *Sender) Attempts() map[Attempt]int64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	return maps.Clone(s.attempts)
}

// Run sends events until ctx ends. It logs failures, tries again later, and returns nil.
func (s *Sender) Run(ctx context.Context) error {
	defer s.stopAll()
	for {
		changed := s.cfg.State.Changed()
		hooks, err := list(s.cfg.State)
		if err != nil || len(hooks) == 0 || !s.cfg.Log.Leading() {
			s.stopAll()
		} else if s.running == nil {
			s.takeOver(ctx)
		} else {
			s.reconcile(ctx, hooks)
			s.save(ctx)
		}
		if len(hooks) == 0 { // only a change of the state can bring work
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

// takeOver continues at the positions that the last leader has saved.
func (s *Sender) takeOver(ctx context.Context) {
	if s.cfg.Log.Current(ctx) != nil {
		return
	}
	saved, generation, err := readPositions(s.cfg.State)
	if err != nil {
		s.cfg.Logger.Error("can't read the positions of the webhooks", "err", err)
		return
	}
	s.running, s.saved, s.generation = make(map[string]*delivery), saved, generation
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

// reconcile makes sure that exactly the webhooks that aren't paused have a delivery with their settings.
func (s *Sender) reconcile(ctx context.Context, hooks []Webhook) {
	for name, d := range s.running {
		if !slices.ContainsFunc(hooks, func(w Webhook) bool { return w.Generation == d.generation && !w.Paused }) {
			d.stop()
			delete(s.running, name)
		}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	now := make(positions, len(hooks))
	for _, w := range hooks {
		if now[w.Name] = s.current.of(w); s.running[w.Name] == nil && !w.Paused {
			ctx, cancel := context.WithCancel(ctx)
			var work sync.WaitGroup
			from := now[w.Name]
			work.Go(func() { s.deliverAll(ctx, newReceiver(w, s.cfg), from) })
			s.running[w.Name] = &delivery{w.Generation, func() { cancel(); work.Wait() }}
		}
	}
	s.current = now
}

// save stores the positions if they have changed. It expects the generation that this leader knows, so a deposed leader
// can't move them back.
func (s *Sender) save(ctx context.Context) {
	s.mu.Lock()
	now := maps.Clone(s.current)
	s.mu.Unlock()
	if maps.Equal(now, s.saved) || time.Since(s.savedAt) < saveInterval {
		return
	}
	s.savedAt = time.Now()
	body, _ := json.Marshal(now) // strings, numbers and times
	document := fsm.Document{Kind: fsm.KindDelivery, Name: positionsName, Body: body}
	answer, err := s.cfg.Log.Propose(ctx, fsm.PutDocument{Document: document, Expected: s.generation})
	if stored, ok := answer.(fsm.DocumentAnswer); ok && err == nil {
		s.saved, s.generation = now, stored.Generation
	} else if fsm.IsDocumentConflict(err) {
		s.stopAll() // another node has saved; takeOver reads that
	}
}

// record records the position of a webhook, and counts an attempt unless result is empty.
func (s *Sender) record(name string, p Position, result string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.current[name] = p; result == "" {
		return
	}
	if s.attempts == nil {
		s.attempts = make(map[Attempt]int64)
	}
	s.attempts[Attempt{name, result}]++
}

// deliverAll sends the events after a position, and new ones as they come, until ctx ends.
func (s *Sender) deliverAll(ctx context.Context, r *receiver, p Position) {
	defer r.http.CloseIdleConnections()
	prefix, _ := s.cfg.State.EventPrefix(ctx) // after an error, there are no events to send either
	for ctx.Err() == nil {
		changed := s.cfg.State.Changed()
		events, kept, _ := s.cfg.State.Events(p.After, 100)
		p.skipLost(kept)
		for _, e := range events {
			if r.Matches(e) && !s.deliver(ctx, r, prefix+strconv.FormatUint(e.Sequence, 10), e, &p) {
				return
			}
			p.After, p.Failure, p.FailsSince, p.NextTry = e.Sequence, "", time.Time{}, time.Time{}
			s.record(r.Name, p, "")
		}
		if len(events) == 0 {
			select {
			case <-changed:
			case <-ctx.Done():
			}
		}
	}
}

// deliver sends an event until the receiver accepts it, or has rejected it often enough. It reports false if ctx ends
// first.
func (s *Sender) deliver(ctx context.Context, r *receiver, id string, e fsm.Event, p *Position) bool {
	rejections := 0
	for pause := minBackoff; ; pause = min(2*pause, maxBackoff) {
		if !s.awaitActive(ctx, r.Webhook) {
			return false
		}
		result := r.send(ctx, id, e)
		now := time.Now().UTC()
		if result.isRejection() {
			rejections++
		}
		switch {
		case result.Failure == "":
			p.Delivered, p.DeliveredAt = e.Sequence, now
			s.record(r.Name, *p, "delivered")
			return true
		case ctx.Err() != nil:
			return false
		case rejections == maxRejections:
			s.cfg.Logger.Warn("skipping an event that a webhook rejects", "webhook", r.Name, "event", id, "err", result.Failure)
			p.Skipped, p.Rejection = p.Skipped+1, result.Failure
			s.record(r.Name, *p, "skipped")
			return true
		case p.Failure == "":
			s.cfg.Logger.Warn("a webhook fails; trying again", "webhook", r.Name, "event", id, "err", result.Failure)
		}
		rest := max(pause, result.retryAfter)
		p.Failure, p.FailsSince, p.NextTry = result.Failure, cmp.Or(p.FailsSince, now), now.Add(rest)
		if s.record(r.Name, *p, "failed"); wait.Sleep(ctx, rest) != nil {
			return false
		}
	}
}

// awaitActive waits while a webhook is paused, changed or removed, until Run ends its delivery. So no event that
// follows such a change is sent with the old settings. It reports false if ctx has ended.
func (s *Sender) awaitActive(ctx context.Context, w Webhook) bool {
	for {
		changed := s.cfg.State.Changed()
		now, _, _ := s.cfg.State.Document(fsm.KindWebhook, w.Name)
		if _, paused, _ := s.cfg.State.Document(fsm.KindPaused, w.Name); !paused && now.Generation == w.Generation {
			return ctx.Err() == nil
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return false
		}
	}
}

package webhook

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"log/slog"
	"math"
	"slices"
	"time"

	"pier/fsm"
	"pier/images"
	"pier/images/propose"
	"pier/internal/egress"
	"pier/internal/limits"
	"pier/internal/model"
	"pier/internal/pattern"
)

// MaxWebhooks limits how many webhooks the administrators can have. See images.MaxPerTeam for namespaces.
const MaxWebhooks = 100

// ErrNoRegistry means that a webhook names no registry, and that the node has no default.
var ErrNoRegistry = model.InvalidSetting("registry",
	"receivers need the name of this registry, such as registry.lan:5000")

// ErrUnknown is returned if no webhook has the requested name.
var ErrUnknown = errors.New("no such webhook; `pier webhook ls` lists them")

// Config holds the dependencies of Webhooks. All fields except Dial are required.
type Config struct {
	State   *fsm.State
	Log     propose.Log
	Guarded *propose.GuardedLog
	Dial    egress.DialFunc // connects to receivers; nil uses the machine's network
	Version string          // Pier's version, which is sent in the User-Agent header
	Logger  *slog.Logger
}

// Webhooks lists and changes the webhooks of a cluster. It is safe for concurrent use. Changes wait for the latest
// state, and can return the errors of propose.GuardedLog.
type Webhooks struct {
	// Sender delivers the events.
	Sender *Sender
	cfg    Config
}

// New creates the webhook service of a node. No events are sent until Sender.Run is called.
func New(cfg Config) *Webhooks {
	sender := &Sender{
		cfg:       cfg,
		recent:    newDeliveryLog(),
		filtering: limits.Pool{Size: images.MaxForAllTeams, Share: 1, Queue: math.MaxInt, Wait: math.MaxInt64},
	}
	return &Webhooks{Sender: sender, cfg: cfg}
}

// list returns all webhooks, sorted by name. If a webhook can't be decoded, it returns the list together with an error.
func list(state *fsm.State) ([]Webhook, error) {
	documents, err := state.Documents(fsm.KindWebhook)
	if err != nil || len(documents) == 0 {
		return nil, err
	}

	paused, err := state.Documents(fsm.KindPaused)
	errs := []error{err}

	var hooks []Webhook
	for _, document := range documents {
		hook := Webhook{Generation: document.Generation}
		marker := slices.IndexFunc(paused, func(p fsm.Document) bool { return p.Name == document.Name })
		hook.Paused = marker >= 0
		hook.PausedByRestore = hook.Paused && string(paused[marker].Body) == fsm.PausedByRestore

		if err := json.Unmarshal(document.Body, &hook); err != nil {
			errs = append(errs, err)
		}
		hooks = append(hooks, hook)
	}
	return hooks, errors.Join(errs...)
}

// latest brings the local state up to date, and then lists the webhooks.
func (ws *Webhooks) latest(ctx context.Context, caller propose.Caller) ([]Webhook, error) {
	if _, err := ws.cfg.Guarded.Wait(ctx, caller, propose.Latest); err != nil {
		return nil, err
	}
	return list(ws.cfg.State)
}

// Get returns the named webhook from the latest state. It returns ErrUnknown if the webhook doesn't exist.
func (ws *Webhooks) Get(ctx context.Context, caller propose.Caller, name string) (Webhook, error) {
	hooks, err := ws.latest(ctx, caller)
	if err != nil {
		return Webhook{}, err
	}

	for _, hook := range hooks {
		if hook.Name == name {
			return hook, nil
		}
	}
	return Webhook{}, ErrUnknown
}

func (w Webhook) document() fsm.Document {
	body, _ := json.Marshal(w) // Encoding strings and numbers can't fail.
	return fsm.Document{Kind: fsm.KindWebhook, Name: w.Name, Body: body}
}

// check returns an error unless the cluster accepts the webhook's settings.
func (ws *Webhooks) check(hook Webhook) error {
	if err := hook.Check(); err != nil {
		return err
	}
	if err := hook.checkHost(ws.cfg.State); err != nil {
		return err
	}
	if hook.Registry == "" {
		return ErrNoRegistry
	}
	return nil
}

// Add stores a new webhook, which receives only future events. A namespace's webhook counts toward the limit of team;
// see images.AddForTeam. Add returns a *model.SettingError for invalid settings, and fsm.ErrDocumentExists
// if the name is taken.
func (ws *Webhooks) Add(ctx context.Context, caller propose.Caller, team pattern.Namespace, hook Webhook) error {
	existing, err := ws.latest(ctx, caller)
	if err != nil {
		return err
	}

	_, events, err := ws.cfg.State.Events(0, 0)
	if err != nil {
		return err
	}
	hook.startAfter(events.Last)

	if err := ws.check(hook); err != nil {
		return err
	}
	if err := hook.noteSubscription(ws.cfg.State); err != nil {
		return err
	}

	if hook.Namespace != "" {
		return images.AddForTeam(ctx, ws.cfg.Guarded, caller, ws.cfg.State, team, hook.document(), namespaceOf)
	}

	belongsToTeam := func(other Webhook) bool { return other.Namespace != "" }
	if len(slices.DeleteFunc(existing, belongsToTeam)) >= MaxWebhooks {
		return model.InvalidSetting("", "a cluster can have at most %d webhooks; remove one first", MaxWebhooks)
	}

	_, err = ws.cfg.Guarded.Propose(ctx, caller, fsm.PutDocument{Document: hook.document()})
	return err
}

// Update stores the changed settings of a webhook that Get has returned. The webhook keeps its position. Update returns
// a *model.SettingError for invalid settings, and fsm.ErrDocumentChanged if the webhook was changed since it was read.
func (ws *Webhooks) Update(ctx context.Context, caller propose.Caller, hook Webhook) error {
	if err := ws.check(hook); err != nil {
		return err
	}
	if err := hook.noteSubscription(ws.cfg.State); err != nil {
		return err
	}

	_, err := ws.cfg.Guarded.Propose(ctx, caller, fsm.PutDocument{Document: hook.document(), Expected: hook.Generation})
	return err
}

// Replay rewinds a webhook, so that the events after the given sequence number are sent again. It never moves the
// webhook forward past undelivered events. The errors are those of Update.
func (ws *Webhooks) Replay(ctx context.Context, caller propose.Caller, hook Webhook, after uint64) error {
	saved, _, err := readPositions(ws.cfg.State)
	if err != nil {
		return err
	}

	hook.startAfter(min(after, saved.of(hook).After))
	return ws.Update(ctx, caller, hook)
}

// Pause pauses a webhook, or resumes it if pause is false. Events that occur during the pause are delivered afterwards.
// Pause returns fsm.ErrDocumentChanged if the webhook was changed since it was read.
func (ws *Webhooks) Pause(ctx context.Context, caller propose.Caller, hook Webhook, pause bool) error {
	if hook.Paused == pause && !hook.PausedByRestore {
		return nil
	}

	cmd := fsm.PauseWebhook{Name: hook.Name, Expected: hook.Generation, Paused: pause}
	_, err := ws.cfg.Guarded.Propose(ctx, caller, cmd)
	return err
}

// Remove deletes a webhook. It returns ErrUnknown or fsm.ErrDocumentChanged if the webhook was removed or changed since
// it was read.
func (ws *Webhooks) Remove(ctx context.Context, caller propose.Caller, hook Webhook) error {
	cmd := fsm.DeleteDocument{Kind: fsm.KindWebhook, Name: hook.Name, Expected: hook.Generation}

	_, err := ws.cfg.Guarded.Propose(ctx, caller, cmd)
	if errors.Is(err, fsm.ErrDocumentUnknown) {
		return ErrUnknown
	}
	return err
}

// Test sends a single event from this node, without retries. The event's ID begins with "test-", and the webhook's
// position doesn't change.
func (ws *Webhooks) Test(ctx context.Context, w Webhook, e fsm.Event) Result {
	r := newReceiver(w, ws.cfg)
	defer r.http.CloseIdleConnections()

	return r.send(ctx, "test-"+rand.Text(), message{Event: e})
}

// Status combines a webhook with its saved position. It includes the webhook's secrets, so don't show it as it is.
type Status struct {
	Webhook
	Position
	// Lag is the age of the oldest event that the webhook hasn't processed yet, or 0 if it has caught up. It leaves
	// out the time for which a chat's events are held on purpose.
	Lag time.Duration
	// Suspended says why the limits for owners keep the webhook from sending events. It is nil if they don't.
	Suspended error
}

// Status returns the status of all webhooks, from the local state. Position.Lost includes the events that were
// discarded since the position was saved, as happens to a paused or failing webhook. If the state can't be read, Status
// may return a partial result together with the error.
func (ws *Webhooks) Status() ([]Status, error) {
	hooks, err := list(ws.cfg.State)
	if err != nil || len(hooks) == 0 {
		return nil, err
	}

	saved, _, err := readPositions(ws.cfg.State)
	errs := []error{err}

	var statuses []Status
	for _, hook := range hooks {
		status := Status{Webhook: hook, Position: saved.of(hook), Suspended: hook.checkHost(ws.cfg.State)}

		next, stored, err := ws.cfg.State.Events(status.After, 1)
		errs = append(errs, err)

		lost, err := ws.cfg.State.CountDiscardedEvents(status.After, hook.CompleteAfter(stored))
		errs = append(errs, err)

		status.Lost += lost
		if len(next) > 0 {
			status.Lag = max(min(time.Since(next[0].Time), time.Since(status.HeldUntil)), 0)
		}
		statuses = append(statuses, status)
	}
	return statuses, errors.Join(errs...)
}

// Waiting returns the number of undelivered events for each webhook, in the order of statuses. It fails if the events
// can't be read.
//
// A team chooses both its filters and its tags, and so could make this take minutes. After maxFiltered events of its
// namespace, a webhook's patterns are therefore ignored, and its number becomes an upper bound.
func (ws *Webhooks) Waiting(statuses []Status) ([]int, error) {
	const (
		batchSize   = 1000
		maxFiltered = 1000
	)

	statuses = slices.Clone(statuses)
	filtered := make([]int, len(statuses))
	counts := make([]int, len(statuses))
	if len(statuses) == 0 {
		return counts, nil
	}

	// Read the events only once, starting at the webhook that is furthest behind.
	after := statuses[0].After
	for _, status := range statuses {
		after = min(after, status.After)
	}

	for {
		events, _, err := ws.cfg.State.Events(after, batchSize)
		if len(events) == 0 {
			return counts, err
		}

		for _, event := range events {
			for i := range statuses {
				if event.Sequence <= statuses[i].After {
					continue
				}
				if _, isSelected := statuses[i].selects(event); isSelected {
					counts[i]++
				}

				if namespace := statuses[i].Namespace; namespace != "" && namespace.Contains(string(event.Repo)) {
					filtered[i]++
				}
				if filtered[i] == maxFiltered {
					statuses[i].EventFilter = fsm.EventFilter{Types: statuses[i].Types}
				}
			}
			after = event.Sequence
		}
	}
}

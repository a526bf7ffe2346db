package webhook

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"pier/fsm"
	"pier/images"
	"pier/internal/egress"
	"pier/internal/model"
)

// maxWebhooks bounds the webhooks of a cluster.
const maxWebhooks = 100

// ErrUnknown says that no webhook has the name.
var ErrUnknown = errors.New("no such webhook; `pier webhook ls` lists them")

// Config has the parts of a node that webhooks use. All fields but Dial must be set.
type Config struct {
	State   *fsm.State
	Log     images.Log
	Guarded *images.GuardedLog
	Dial    egress.DialFunc // connects to receivers; nil uses the machine's network
	Version string          // for the User-Agent
	Logger  *slog.Logger
}

// Webhooks lists and changes the webhooks of a cluster. It is safe for concurrent use. Changes wait for the latest
// state, and can return the errors of images.GuardedLog.
type Webhooks struct {
	// Sender delivers the events.
	Sender *Sender
	cfg    Config
}

// New returns the webhooks of a state. Nothing is sent until Sender.Run.
func New(cfg Config) *Webhooks { return &Webhooks{Sender: &Sender{cfg: cfg}, cfg: cfg} }

// list returns the webhooks in a state, ordered by name.
func list(state *fsm.State) (all []Webhook, err error) {
	documents, err := state.Documents(fsm.KindWebhook)
	if err != nil || len(documents) == 0 {
		return nil, err
	}
	paused, err := state.Documents(fsm.KindPaused)
	for _, d := range documents {
		w := Webhook{Generation: d.Generation}
		w.Paused = slices.ContainsFunc(paused, func(p fsm.Document) bool { return p.Name == d.Name })
		err = errors.Join(err, json.Unmarshal(d.Body, &w))
		all = append(all, w)
	}
	return all, err
}

func (ws *Webhooks) latest(ctx context.Context, caller images.Caller) ([]Webhook, error) {
	if _, err := ws.cfg.Guarded.Wait(ctx, caller, images.Latest); err != nil {
		return nil, err
	}
	return list(ws.cfg.State)
}

// Get returns a webhook of the latest state, or ErrUnknown.
func (ws *Webhooks) Get(ctx context.Context, caller images.Caller, name string) (Webhook, error) {
	all, err := ws.latest(ctx, caller)
	if i := slices.IndexFunc(all, func(w Webhook) bool { return w.Name == name }); i >= 0 {
		return all[i], err
	}
	if err == nil {
		err = ErrUnknown
	}
	return Webhook{}, err
}

// Put adds a webhook if its Generation is 0, and otherwise replaces that generation. A new webhook gets the events from
// now on, and a changed one keeps its position. The error can be a *model.SettingError, fsm.ErrDocumentExists or
// fsm.ErrDocumentChanged.
func (ws *Webhooks) Put(ctx context.Context, caller images.Caller, w Webhook) error {
	if err := w.Check(); err != nil {
		return err
	}
	if w.Registry == "" {
		return model.InvalidSetting("registry", "receivers need the name of this registry, such as registry.lan:5000")
	}
	if err := ws.cfg.Guarded.CheckPatterns(ctx, w.Repositories); err != nil {
		return err
	}
	if w.Generation == 0 {
		all, err := ws.latest(ctx, caller)
		if err != nil {
			return err
		}
		if len(all) >= maxWebhooks {
			return &model.SettingError{Err: fmt.Errorf("a cluster can have %d webhooks; remove one first", maxWebhooks)}
		}
		_, events, err := ws.cfg.State.Events(0, 0)
		if err != nil {
			return err
		}
		w.From, w.Epoch = events.Last, rand.Text()
	}
	body, _ := json.Marshal(w) // strings and numbers
	document := fsm.Document{Kind: fsm.KindWebhook, Name: w.Name, Body: body}
	_, err := ws.cfg.Guarded.Propose(ctx, caller, fsm.PutDocument{Document: document, Expected: w.Generation})
	return err
}

// Replay sends the events after a number again. It never skips events that wait. The error can be ErrUnknown.
func (ws *Webhooks) Replay(ctx context.Context, caller images.Caller, name string, after uint64) error {
	w, err := ws.Get(ctx, caller, name)
	if err != nil {
		return err
	}
	saved, _, err := readPositions(ws.cfg.State)
	if err != nil {
		return err
	}
	w.From, w.Epoch = min(after, saved.of(w).After), rand.Text()
	return ws.Put(ctx, caller, w)
}

// Pause pauses a webhook, or resumes it. Its events wait meanwhile. It returns ErrUnknown for a wrong name.
func (ws *Webhooks) Pause(ctx context.Context, caller images.Caller, name string, pause bool) error {
	w, err := ws.Get(ctx, caller, name)
	if err != nil || w.Paused == pause {
		return err
	}
	var cmd fsm.Command = fsm.DeleteDocument{Kind: fsm.KindPaused, Name: name}
	if pause {
		cmd = fsm.PutDocument{Document: fsm.Document{Kind: fsm.KindPaused, Name: name}, Overwrite: true}
	}
	_, err = ws.cfg.Guarded.Propose(ctx, caller, cmd)
	return err
}

// Remove removes a webhook, or returns ErrUnknown.
func (ws *Webhooks) Remove(ctx context.Context, caller images.Caller, name string) error {
	_, err := ws.cfg.Guarded.Propose(ctx, caller, fsm.DeleteDocument{Kind: fsm.KindWebhook, Name: name})
	if errors.Is(err, fsm.ErrDocumentUnknown) {
		return ErrUnknown
	}
	return err
}

// Test sends an event from this node, once. Its ID begins with test-, and the webhook's position stays.
func (ws *Webhooks) Test(ctx context.Context, w Webhook, e fsm.Event) Result {
	r := newReceiver(w, ws.cfg)
	defer r.http.CloseIdleConnections()
	return r.send(ctx, "test-"+rand.Text(), e)
}

// Status is a webhook with its saved position. It has the webhook's secrets.
type Status struct {
	Webhook
	Position
	// Lag is the age of the oldest event that waits, or 0.
	Lag time.Duration
}

// Status describes all webhooks by the local state. Events that a paused or failing webhook has lost count at once.
func (ws *Webhooks) Status() (all []Status, err error) {
	hooks, err := list(ws.cfg.State)
	if err != nil || len(hooks) == 0 {
		return nil, err
	}
	saved, _, err := readPositions(ws.cfg.State)
	for _, w := range hooks {
		s := Status{Webhook: w, Position: saved.of(w)}
		next, events, failed := ws.cfg.State.Events(s.After, 1)
		if s.skipLost(events); len(next) > 0 {
			s.Lag = max(time.Since(next[0].Time), 0)
		}
		all, err = append(all, s), errors.Join(err, failed)
	}
	return all, err
}

// Waiting counts the events that each of the webhooks still has to send.
func (ws *Webhooks) Waiting(all []Status) ([]int, error) {
	counts := make([]int, len(all))
	if len(all) == 0 {
		return counts, nil
	}
	after := all[0].After
	for _, s := range all {
		after = min(after, s.After)
	}
	for {
		events, _, err := ws.cfg.State.Events(after, 1000)
		if len(events) == 0 {
			return counts, err
		}
		for _, e := range events {
			for i := range all {
				if e.Sequence > all[i].After && all[i].Matches(e) {
					counts[i]++
				}
			}
			after = e.Sequence
		}
	}
}

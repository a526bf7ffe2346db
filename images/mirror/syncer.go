package mirror

import (
	"context"
	"encoding/json"
	"errors"
	"slices"
	"sync"
	"time"

	"pier/fsm"
	"pier/images"
	"pier/images/remote"
	"pier/internal/model"
	"pier/internal/wait"
)

const (
	// minCheckInterval is how often the leader looks whether a pass is due.
	minCheckInterval = 250 * time.Millisecond
	// retryInterval is the longest time between a pass that met an outage and the next one.
	retryInterval = time.Minute
)

// SyncState is the state of the copies that an upstream makes ahead.
type SyncState struct {
	// Last is the last pass that has ended, at the time Ended. Both are zero before the first one.
	Last  Progress  `json:"Last"`
	Ended time.Time `json:"Ended"`
	// Due says that a pass was asked for or the settings have changed, and no pass that began after that has ended.
	Due bool `json:"Due"`
}

// syncRecord is a Sync in the state.
type syncRecord struct {
	SyncState
	Settings uint64 `json:"Settings"` // the generation of the upstream at the last pass
	Retry    bool   `json:"Retry"`    // see pass
	// Listed is the beginning of the last pass with these settings that looked at all tags.
	Listed     time.Time `json:"Listed"`
	generation uint64    // of the document
}

// notBefore returns the earliest time for a tag that isn't here. A tag that an earlier pass didn't see is new, even if
// its image is old. Otherwise a policy could delete it as the oldest.
func (r syncRecord) notBefore(c *Repository, tag fsm.Tag) time.Time {
	if r.Settings != c.upstream.Generation || slices.ContainsFunc(r.Last.Failures, func(f Failure) bool {
		return f.Image == string(c.name) || f.Image == string(c.name)+":"+string(tag)
	}) {
		return time.Time{}
	}
	return r.Listed
}

// whyIncomplete says why an image of the upstream may not be here, or returns "".
func (s SyncState) whyIncomplete(waitingMoves int) string {
	switch {
	case s.Due:
		return "a copy is under way"
	case s.Last.Error != "" || s.Last.Failed > 0:
		return "some of its images can't be copied, and `pier upstream ls NAME` lists them"
	case len(s.Last.Collisions) > 0:
		return "repositories such as " + string(s.Last.Collisions[0]) + " were not copied, since they were pushed here"
	case waitingMoves > 0:
		return "some tags wait for the end of --delay, and `pier upstream accept` moves them"
	case s.Last.Repositories == 0:
		return "it lists no repositories, which can mean that it needs a login"
	}
	return ""
}

// Syncer copies repositories before clients ask for them. The leader does it, and a new leader begins again: a pass
// skips what is here.
type Syncer struct {
	m       *Mirror
	running sync.Map // name of an upstream → *pass
}

func (a *Syncer) record(u Upstream) (r syncRecord, err error) {
	d, found, err := a.m.cfg.State.Document(fsm.KindSync, u.Name)
	if found {
		err = json.Unmarshal(d.Body, &r)
	}
	r.Due, r.generation = len(u.Ahead) > 0 && (r.Due || r.Settings != u.Generation), d.Generation
	return r, err
}

// put returns the command that replaces the record, unless it has changed.
func (r syncRecord) put(upstream string) fsm.PutDocument {
	body, _ := json.Marshal(r) // can't fail
	return fsm.PutDocument{Document: fsm.Document{Kind: fsm.KindSync, Name: upstream, Body: body}, Expected: r.generation}
}

// Request asks for a pass now. Status.Sync.Due is true until that pass has ended. The error is ErrUnknown, a
// *model.SettingError if the upstream copies nothing ahead, or one of images.GuardedLog.
func (a *Syncer) Request(ctx context.Context, who images.Caller, name string) error {
	for {
		u, err := a.m.latest(ctx, who, name)
		if err != nil {
			return err
		}
		if len(u.Ahead) == 0 {
			return &model.SettingError{Err: errors.New(name + " copies nothing ahead; use `pier upstream set` with --ahead")}
		}
		r, err := a.record(u)
		if err != nil {
			return err
		}
		r.Due = true
		if _, err = a.m.cfg.Images.Log.Propose(ctx, who, r.put(name)); !fsm.IsDocumentConflict(err) {
			return err
		}
	}
}

// Plan returns what a pass would copy with the given settings, which need not be stored. It reads manifests, and
// changes nothing. If ctx ends first, the result has an Error and the counts so far.
func (a *Syncer) Plan(ctx context.Context, u Upstream) Progress {
	c := newClient(u, &stats{}, a.m.cfg)
	defer c.registry.CloseIdleConnections()
	c.Generation = uint64(time.Now().UnixNano()) // so that it shares no task with the stored upstream
	p := a.m.newSyncRun(c)
	p.dryRun = true
	return p.run(ctx)
}

// progress returns the progress of the pass that this node is making, or nil.
func (a *Syncer) progress(name string) *Progress {
	if p, ok := a.running.Load(name); ok {
		return new(p.(*syncRun).snapshot())
	}
	return nil
}

// run starts the passes that are due while this node leads, and ends those that no longer apply.
func (a *Syncer) run(ctx context.Context) {
	var work sync.WaitGroup
	defer work.Wait()
	stops := make(map[*client]context.CancelFunc)
	for {
		changed, clients, copies := a.m.cfg.State.Changed(), a.m.settings().clients, false
		for c, stop := range stops {
			if _, runs := a.running.Load(c.Name); !runs || clients[c.Name] != c || !a.m.cfg.Log.Leading() {
				stop()
				delete(stops, c)
			}
		}
		for name, c := range clients {
			copies = copies || len(c.Ahead) > 0
			if _, runs := a.running.Load(name); runs || len(c.Ahead) == 0 || !a.m.cfg.Log.Leading() || !a.isDue(c) {
				continue
			}
			p := a.m.newSyncRun(c)
			a.running.Store(name, p)
			ctx, stop := context.WithCancel(ctx)
			stops[c] = stop
			work.Go(func() {
				defer a.running.Delete(name)
				a.runAndRecord(ctx, p)
			})
		}
		var tick <-chan time.Time // without copies ahead, only a change of the state can bring work
		if copies {
			tick = time.After(20 * minCheckInterval)
		}
		select {
		case <-changed:
		case <-tick:
		case <-ctx.Done():
		}
		if wait.Sleep(ctx, minCheckInterval) != nil {
			return
		}
	}
}

func (a *Syncer) isDue(c *client) bool {
	r, err := a.record(c.Upstream)
	every := c.Every
	if r.Retry {
		every = min(every, retryInterval)
	}
	return err == nil && (r.Due || time.Since(r.Ended).Abs() >= every && c.stats.CheckRateLimit(remote.Manifests) == nil)
}

// runAndRecord makes a pass, and records its result. If another pass was asked for meanwhile, that stays due.
func (a *Syncer) runAndRecord(ctx context.Context, p *syncRun) {
	u := p.upstream.Upstream
	if a.m.cfg.Log.Current(ctx) != nil || !a.isDue(p.upstream) {
		return
	}
	r, err := a.record(u)
	if err != nil {
		return
	}
	p.previous = r
	if r.Last = p.run(ctx); ctx.Err() != nil {
		return
	}
	if r.Last.Error == "" && r.Last.Failed <= maxFailures && !p.retry {
		r.Listed = r.Last.Began
	} else if r.Settings != u.Generation {
		r.Listed = time.Time{}
	}
	if r.Last.Error != "" || r.Last.Failed > 0 {
		a.m.cfg.Logger.Warn("can't copy all images of an upstream", "upstream", u.Name, "failed", r.Last.Failed,
			"err", r.Last.Error)
	}
	r.Ended, r.Due, r.Settings, r.Retry = time.Now().UTC(), false, u.Generation, p.retry
	if _, err := a.m.cfg.Log.Propose(ctx, r.put(u.Name)); err != nil && !fsm.IsDocumentConflict(err) {
		_ = wait.Sleep(ctx, retryInterval) // else the next pass would begin at once
	}
}

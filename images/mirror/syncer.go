package mirror

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"pier/fsm"
	"pier/images/propose"
	"pier/images/remote"
	"pier/internal/model"
	"pier/internal/oci"
	"pier/internal/outcome"
	"pier/internal/wait"
)

const (
	// The Syncer checks for due sync runs when the state changes, but at most once per minCheckInterval. Without changes,
	// it checks every idleCheckInterval.
	minCheckInterval  = 250 * time.Millisecond
	idleCheckInterval = 5 * time.Second
	// retryInterval is the longest wait for the next sync run after a temporary failure.
	retryInterval = time.Minute
)

// SyncState describes the scheduled sync of an upstream.
type SyncState struct {
	// Last is the result of the latest finished sync run, and Ended is when it finished. Both are zero until the first
	// run finishes.
	Last  Progress  `json:"Last"`
	Ended time.Time `json:"Ended"`
	// Due is set when a run is requested or the settings change. It stays set until a run that started afterwards has
	// finished.
	Due bool `json:"Due"`
}

// syncRecord is the JSON document in which the state stores a SyncState.
type syncRecord struct {
	SyncState
	// Settings is the Upstream.Generation that the latest run used.
	Settings uint64 `json:"Settings"`
	// Retry is set if the latest run had a failure that may be temporary.
	Retry bool `json:"Retry"`
	// Listed is the start time of the latest run that saw all tags with these settings.
	Listed time.Time `json:"Listed"`

	generation uint64 // the version of the document, for conditional updates
}

// notBefore returns the earliest push time that a newly synced tag may get. A tag that an earlier run didn't see is new
// even if its image is old, and a retention policy must not delete it as the oldest. The result is the zero time if the
// earlier run could have missed the tag.
func (r syncRecord) notBefore(repo *Repository, tag oci.Tag) time.Time {
	if r.Settings != repo.upstream.Generation {
		return time.Time{}
	}

	failedBefore := slices.ContainsFunc(r.Last.Failures, func(f Failure) bool {
		return f.Image == string(repo.name) || f.Image == string(repo.name)+":"+string(tag)
	})
	if failedBefore {
		return time.Time{}
	}

	return r.Listed
}

// whyIncomplete explains why some of the upstream's images may not have been synced. It returns "" if all have been.
func (s SyncState) whyIncomplete(pendingUpdates int) string {
	switch {
	case s.Due:
		return "a sync is still running"
	case s.Last.Error != "" || s.Last.Failed > 0:
		return "some images couldn't be synced, and `pier upstream ls NAME` lists them"
	case len(s.Last.Collisions) > 0:
		return "repositories such as " + string(s.Last.Collisions[0]) + " weren't synced, because their names are taken"
	case pendingUpdates > 0:
		return "some tag updates are still delayed, and `pier upstream accept` applies them"
	case s.Last.Repositories == 0:
		return "the upstream lists no repositories, which can mean that it needs credentials"
	}
	return ""
}

// Syncer runs scheduled syncs, which copy repositories before clients ask for them. Only the leader syncs. A new leader
// restarts an unfinished run, which is cheap because a run skips what is already stored. A Syncer is safe for
// concurrent use.
type Syncer struct {
	m       *Mirror
	running sync.Map // maps the name of an upstream to its current *syncRun
}

// record reads an upstream's sync record from this node's state.
func (s *Syncer) record(u Upstream) (syncRecord, error) {
	document, found, err := s.m.cfg.State.Document(fsm.KindSync, u.Name)
	if err != nil {
		return syncRecord{}, err
	}

	record := syncRecord{generation: document.Generation}
	if found {
		if err := json.Unmarshal(document.Body, &record); err != nil {
			return syncRecord{}, err
		}
	}

	settingsChanged := record.Settings != u.Generation
	record.Due = len(u.Ahead) > 0 && (record.Due || settingsChanged)
	return record, nil
}

// put returns the command that stores the record, on condition that nobody has changed it since it was read.
func (r syncRecord) put(upstream string) fsm.PutDocument {
	body, _ := json.Marshal(r) // All fields can be encoded.

	document := fsm.Document{Kind: fsm.KindSync, Name: upstream, Body: body}
	return fsm.PutDocument{Document: document, Expected: r.generation}
}

// Request asks the leader to sync an upstream now, and returns without waiting. Status.Sync.Due stays true until that
// run has finished. Request fails with ErrUnknown, with a *model.SettingError if the upstream has no scheduled sync, or
// with an error of propose.GuardedLog.
func (s *Syncer) Request(ctx context.Context, caller propose.Caller, name string) error {
	for {
		u, err := s.m.latest(ctx, caller, name)
		if err != nil {
			return err
		}
		if len(u.Ahead) == 0 {
			return model.InvalidSetting("", `%s has no scheduled sync; select repositories in its "ahead" setting`, name)
		}

		record, err := s.record(u)
		if err != nil {
			return err
		}

		record.Due = true
		_, err = s.m.cfg.Images.Log.Propose(ctx, caller, record.put(name))
		if !fsm.IsDocumentConflict(err) {
			return err
		}
	}
}

// Plan makes a dry run: it returns what a sync run would copy with the given settings, which need not be stored. It
// downloads manifests, but no layers. If ctx ends first, the result has an Error and the counts so far.
func (s *Syncer) Plan(ctx context.Context, u Upstream) Progress {
	// A unique generation keeps the dry run from sharing tasks with the stored upstream.
	u.Generation = uint64(time.Now().UnixNano())

	c := s.m.newClient(u, &stats{})
	defer c.registry.CloseIdleConnections()

	plan := s.m.newSyncRun(c)
	plan.dryRun = true
	return plan.run(ctx)
}

// progress returns the progress of an upstream's current sync run on this node, or nil if there is none.
func (s *Syncer) progress(name string) *Progress {
	if current, ok := s.running.Load(name); ok {
		return new(current.(*syncRun).snapshot())
	}
	return nil
}

func (s *Syncer) isRunning(c *client) bool {
	_, running := s.running.Load(c.Name)
	return running
}

// run starts sync runs when they are due, until ctx ends. It cancels a run if the upstream's settings change or this
// node loses the leadership.
func (s *Syncer) run(ctx context.Context) {
	var work sync.WaitGroup
	defer work.Wait()
	cancels := make(map[*client]context.CancelFunc)

	for ctx.Err() == nil {
		stateChanged := s.m.cfg.State.Changed()
		clients := s.m.settings().clients

		for c, cancel := range cancels {
			isOutdated := clients[c.Name] != c
			if !s.isRunning(c) || isOutdated || !s.m.cfg.Log.Leading() {
				cancel()
				delete(cancels, c)
			}
		}

		for _, c := range clients {
			if s.shouldStart(c) {
				cancels[c] = s.start(ctx, c, &work)
			}
		}

		s.m.cfg.Outcomes.Job(outcome.Syncs, s.failedRuns(clients))
		waitForNextCheck(ctx, stateChanged, clients)
	}
}

// failedRuns returns the errors of the upstreams whose last sync run has copied at most half of its tags. It returns
// nil on a follower.
func (s *Syncer) failedRuns(clients map[string]*client) error {
	var errs []error
	for _, name := range slices.Sorted(maps.Keys(clients)) {
		if len(clients[name].Ahead) == 0 || !s.m.cfg.Log.Leading() {
			continue
		}

		record, err := s.record(clients[name].Upstream)
		switch last := record.Last; {
		case err != nil:
			errs = append(errs, fmt.Errorf("%s: %w", name, err))
		case last.Error != "":
			errs = append(errs, fmt.Errorf("%s: %s", name, last.Error))
		case len(last.Failures) > 0 && 2*last.Failed >= last.Tags:
			errs = append(errs, fmt.Errorf("%s: %s", last.Failures[0].Image, last.Failures[0].Reason))
		}
	}

	return errors.Join(errs...)
}

func (s *Syncer) shouldStart(c *client) bool {
	return len(c.Ahead) > 0 && !s.isRunning(c) && s.m.cfg.Log.Leading() && s.isDue(c)
}

// start starts a sync run in the background, and returns the function that cancels it.
func (s *Syncer) start(ctx context.Context, c *client, work *sync.WaitGroup) context.CancelFunc {
	current := s.m.newSyncRun(c)
	s.running.Store(c.Name, current)

	ctx, cancel := context.WithCancel(ctx)
	work.Go(func() {
		defer s.running.Delete(c.Name)
		s.runAndRecord(ctx, current)
	})
	return cancel
}

// waitForNextCheck waits until a sync run may have become due, or ctx ends.
func waitForNextCheck(ctx context.Context, stateChanged <-chan struct{}, clients map[string]*client) {
	// If no upstream has a schedule, only a change of the state can bring new work.
	var tick <-chan time.Time
	for _, c := range clients {
		if len(c.Ahead) > 0 {
			tick = time.After(idleCheckInterval)
			break
		}
	}

	select {
	case <-stateChanged:
	case <-tick:
	case <-ctx.Done():
	}
	_ = wait.Sleep(ctx, minCheckInterval)
}

// isDue reports whether an upstream should be synced now. A periodic run waits for the end of a rate limit, but a
// requested run doesn't.
func (s *Syncer) isDue(c *client) bool {
	record, err := s.record(c.Upstream)
	if err != nil {
		return false
	}
	if record.Due {
		return true
	}

	interval := c.Every
	if record.Retry {
		interval = min(interval, retryInterval)
	}

	// The end of the last run can lie in the future if the clock of an earlier leader was wrong.
	elapsed := time.Since(record.Ended).Abs()
	return elapsed >= interval && c.stats.CheckRateLimit(remote.Manifests, "") == nil
}

// runAndRecord carries out a sync run and stores its result. If another run was requested in the meantime, the result
// is dropped, and the sync stays due.
func (s *Syncer) runAndRecord(ctx context.Context, current *syncRun) {
	u := current.upstream.Upstream

	// Catch up and check again, because the local state may not have included the previous run's result.
	if err := s.m.cfg.Log.Current(ctx); err != nil || !s.isDue(current.upstream) {
		return
	}

	previous, err := s.record(u)
	if err != nil {
		return
	}
	current.previous = previous

	result := current.run(ctx)
	if ctx.Err() != nil {
		return
	}
	if result.Error != "" || result.Failed > 0 || len(result.Collisions) > 0 {
		s.m.cfg.Logger.Warn("can't copy all images of an upstream",
			"upstream", u.Name, "failed", result.Failed, "collisions", len(result.Collisions), "err", result.Error)
	}

	record := previous.after(result, u.Generation, current.retry)
	if _, err := s.m.cfg.Log.Propose(ctx, record.put(u.Name)); err != nil && !fsm.IsDocumentConflict(err) {
		// The sync is still due, so without this pause the next run would start at once.
		_ = wait.Sleep(ctx, retryInterval)
	}
}

// after returns the record updated with the result of a run that used the given generation of the settings.
func (r syncRecord) after(result Progress, settings uint64, retry bool) syncRecord {
	sawAllTags := result.Error == "" && result.Failed <= maxFailures && !retry
	if sawAllTags {
		r.Listed = result.Began
	} else if r.Settings != settings {
		r.Listed = time.Time{}
	}

	r.SyncState = SyncState{Last: result, Ended: time.Now().UTC()}
	r.Settings = settings
	r.Retry = retry
	return r
}

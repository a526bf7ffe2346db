package images

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"slices"
	"time"

	"pier/fsm"
	"pier/images/propose"
	"pier/internal/outcome"
	"pier/internal/pattern"
	"pier/internal/wait"
)

// minutesPerHour derives the length of a minute from Config.Hour.
const minutesPerHour = 60

// maxPostponedHours is how long the leader postpones a cluster hour for nodes that don't report their pulls. Such a
// node may be cut off and still serve pulls, but it may also be gone for good.
const maxPostponedHours = 3

// collector does the periodic background work. Every node reports its pulls. The leader also removes unreferenced
// manifests and blobs from the state, applies retention policies, and advances the cluster hour, a replicated counter
// that determines when leases expire. Each node then deletes the files of removed blobs on its own; see package
// blobsync.
type collector struct {
	state   *fsm.State
	log     propose.Log
	guarded *propose.GuardedLog // proposes the deletions that need a last check
	leases  *Leases
	audit   func(repo string, tags []string) // writes deleted tags to the audit log; may be nil
	logger  *slog.Logger

	builds     *Builds
	outcomes   *outcome.Tracker
	hourLength time.Duration // see Config.Hour

	// Only the goroutine of run uses the following fields.
	hour      uint32    // the cluster hour that this node last saw
	hourStart time.Time // when this node first saw that hour
	givenUp   []string  // the silent nodes that this leader no longer waits for
}

// run does the collector's work once a minute, until ctx ends.
func (c *collector) run(ctx context.Context) {
	const minutesPerPullReport = 10

	c.hourStart = time.Now()
	minute := 0

	wait.Every(ctx, c.hourLength/minutesPerHour, func() {
		minute++
		if c.leases.pulls.urgent.Swap(false) || minute%minutesPerPullReport == 0 {
			c.record(ctx, outcome.PullRecords, "can't record which images were pulled", c.leases.ReportPulls(ctx))
		}

		c.record(ctx, outcome.Cleanup, "can't remove deleted images from the state", c.collect(ctx))
	})
}

// collect keeps track of the cluster hour, and runs garbage collection if this node is the leader. When an hour has
// passed, the leader also starts the next cluster hour and applies the retention policies.
func (c *collector) collect(ctx context.Context) error {
	// Followers track the hour too, so that a change of leader doesn't restart it.
	err := c.observeHour()
	if !c.log.Leading() {
		c.givenUp = nil
		c.outcomes.Job(outcome.Retention, nil)
		return nil
	}
	if err != nil {
		return err
	}

	isDue, err := c.state.IsSweepDue()
	if err != nil {
		return err
	}

	// An hour starts just after a tick. Without rounding, its end would only be noticed after 61 ticks.
	elapsed := time.Since(c.hourStart).Round(c.hourLength / minutesPerHour)
	isHourOver := elapsed >= c.hourLength
	if !isHourOver && !isDue && len(c.givenUp) == 0 {
		return nil
	}

	silent, err := c.gatherPulls(ctx)
	if err != nil {
		return err
	}

	// Once a node has responded, it is worth waiting for again.
	c.givenUp = slices.DeleteFunc(c.givenUp, func(name string) bool { return !slices.Contains(silent, name) })

	switch {
	case isHourOver && c.mayStartHour(silent, elapsed):
		return c.startHour(ctx)
	case isDue:
		return c.sweep(ctx, false)
	}
	return nil
}

// gatherPulls is like Leases.GatherPulls, but also waits until this node's state includes the pulls.
func (c *collector) gatherPulls(ctx context.Context) (silent []string, err error) {
	silent, err = c.leases.GatherPulls(ctx)
	if err != nil {
		return nil, err
	}

	ctx, cancel := context.WithTimeout(ctx, propose.CatchUpTimeout)
	defer cancel()
	return silent, c.log.Current(ctx)
}

// mayStartHour decides whether leases and tags may expire, although the pulls of the silent nodes are unknown. elapsed
// is the age of the current cluster hour. A leader waits only once for each outage of a node.
func (c *collector) mayStartHour(silent []string, elapsed time.Duration) bool {
	isAwaited := func(name string) bool { return !slices.Contains(c.givenUp, name) }
	if !slices.ContainsFunc(silent, isAwaited) {
		return true
	}

	if remaining := (1+maxPostponedHours)*c.hourLength - elapsed; remaining > 0 {
		c.logger.Warn("postponing cleanup, because some nodes haven't reported their recent pulls",
			"nodes", silent, "remaining", remaining)
		return false
	}

	c.logger.Warn("resuming cleanup without the recent pulls of some nodes", "nodes", silent)
	c.givenUp = silent
	return true
}

// startHour advances the cluster hour, and removes the content and the tags that expire with it.
func (c *collector) startHour(ctx context.Context) error {
	if err := c.sweep(ctx, true); err != nil {
		return err
	}

	if err := c.wakeExpiring(ctx); err != nil {
		return err
	}

	run := retentionRun{collector: c, ignored: c.givenUp}
	err := run.apply(ctx)
	if err != nil {
		c.logFailure(ctx, "can't apply the retention policies", err)
	}

	c.outcomes.Job(outcome.Retention, cmp.Or(err, run.total.lastFailure))
	return nil
}

// wakeExpiring gives a last lease to the untagged images whose time under the keep-untagged rule is almost over.
func (c *collector) wakeExpiring(ctx context.Context) error {
	for cmd, err := range c.state.DueWakings("", fsm.WakeExpiring) {
		if err != nil {
			return err
		}
		if _, err := c.log.Propose(ctx, cmd); err != nil {
			return err
		}
	}
	return nil
}

// observeHour reads the cluster hour from the state, and records the time if the hour has changed.
func (c *collector) observeHour() error {
	hour, err := c.state.Hour()
	if err != nil {
		return err
	}

	if hour != c.hour {
		c.hour = hour
		c.hourStart = time.Now()
	}
	return nil
}

// record passes the result of a job on to `pier doctor`, and logs message if the job has failed.
func (c *collector) record(ctx context.Context, job outcome.Work, message string, err error) {
	c.outcomes.Job(job, err)
	if err != nil {
		c.logFailure(ctx, message, err)
	}
}

// logFailure logs a warning about work that will be retried, unless the node is shutting down.
func (c *collector) logFailure(ctx context.Context, message string, err error, args ...any) {
	if ctx.Err() == nil {
		c.logger.Warn(message+"; will try again later", append(args, "err", err)...)
	}
}

// sweep removes the unreferenced manifests and blobs whose leases have expired; see fsm.Sweep. If startNextHour is set,
// it also advances the cluster hour.
func (c *collector) sweep(ctx context.Context, startNextHour bool) error {
	if err := c.checkState(ctx, startNextHour); err != nil {
		return err
	}

	// The check of a large state takes a while, and clients have kept pulling.
	if _, err := c.gatherPulls(ctx); err != nil {
		return err
	}

	cmd := fsm.Sweep{Hour: c.hour}
	if startNextHour {
		cmd.Hour++
	}

	if err := c.renewNeededBuilds(ctx, cmd.Hour); err != nil {
		return err
	}

	// A backup can delay a sweep, so images may have come into use since their leases expired.
	renewal := inUseRenewal{Leases: c.leases}
	if err := renewal.renewNew(ctx); err != nil {
		return err
	}

	if err := c.deleteLeftovers(ctx, cmd.Hour); err != nil {
		return err
	}

	var total Collected
	defer func() {
		if total.Removed > 0 {
			c.logger.Info("removed unreferenced manifests and blobs", "things", total.Removed, "bytes", total.Freed)
		}
	}()

	submit := func(batch fsm.SweepBatch) (fsm.Result, error) { return c.proposeSweep(ctx, batch, &renewal) }
	var from []byte

	for {
		batch, err := sweepBatch(submit, cmd, from)
		if err != nil {
			return err
		}

		if err := c.observeHour(); err != nil {
			return err
		}

		total.Removed += batch.Swept.Removed
		total.Freed += batch.Swept.Freed
		if !batch.Swept.More {
			return nil
		}
		from = batch.Next
	}
}

// checkState returns an error unless the state can be trusted for a sweep. A new hour may remove content only if this
// node has read the images in use from an intact state. That check reads the whole file, so an hour in which leases
// only end does without it.
func (c *collector) checkState(ctx context.Context, startsNextHour bool) error {
	if !startsNextHour {
		return c.state.WaitChecked(ctx)
	}

	if removes, err := c.state.SweepRemoves(c.hour + 1); err != nil || removes {
		return c.state.Verify(ctx)
	}
	return c.state.WaitChecked(ctx)
}

// proposeSweep proposes one batch of a sweep, after renewing the leases of the images that were reported as in use
// since the previous batch. The state machine checks the leases themselves, but knows nothing of in-use lists.
//
// If another report arrives before the batch is sent, its namespaces are left to the next sweep. Otherwise a team
// that keeps reporting would hold up the cleanup of all others.
func (c *collector) proposeSweep(ctx context.Context, batch fsm.SweepBatch, renewal *inUseRenewal) (fsm.Result, error) {
	for {
		if err := renewal.renewNew(ctx); err != nil {
			return nil, err
		}

		var cmd fsm.Command = batch
		if len(renewal.skipped) > 0 {
			cmd = fsm.SweepExcept{Batch: batch, Namespaces: renewal.skipped}
		}

		result, err := c.guarded.ProposeWhile(ctx, byPolicy(), cmd, renewal.confirm)
		if !errors.Is(err, errNeededAgain) {
			return result, err
		}

		renewal.skipUnconfirmed()
	}
}

// deleteLeftovers moves the attestations of builds that are gone to the trash. The sweep would renew their leases, so
// they would pile up on the platforms of a release. Those that a team's time doesn't suffice for stay until their next
// leases end.
func (c *collector) deleteLeftovers(ctx context.Context, hour uint32) error {
	spentByTeam := make(map[pattern.Namespace]time.Duration)

	for deletion, err := range c.state.LeftoverAttestations(hour) {
		if err != nil {
			return err
		}

		team := pattern.TopLevel(string(deletion.Repo))
		if spentByTeam[team] >= keeperTimeoutPerTeam {
			continue
		}

		began := time.Now()
		if err := c.deleteLeftover(ctx, deletion, hour); err != nil {
			return err
		}
		spentByTeam[team] += time.Since(began)
	}
	return nil
}

// deleteLeftover proposes the deletion of an attestation, unless that turns out to be needed.
func (c *collector) deleteLeftover(ctx context.Context, deletion fsm.DeleteManifest, hour uint32) error {
	confirm := func() error {
		isLeftover, err := c.state.IsLeftover(deletion, hour)
		attestation := Reference{Repo: deletion.Repo, Digest: deletion.Digest}
		if err == nil && (!isLeftover || c.builds.mayBeLastSBOM(ctx, attestation, hour)) {
			return errNeededAgain
		}
		return err
	}

	_, err := c.guarded.ProposeWhile(ctx, byPolicy(), deletion, confirm)
	if _, isListedAgain := errors.AsType[*fsm.ReferencedError](err); isListedAgain || errors.Is(err, errNeededAgain) {
		return nil
	}
	return IgnoreUnknown(err)
}

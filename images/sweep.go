package images

import (
	"context"
	"log/slog"
	"time"

	"pier/fsm"
	"pier/internal/wait"
)

// minutesPerHour derives the length of a minute from Config.Hour.
const minutesPerHour = 60

// collector does the periodic background work. Every node reports its pulls. The leader also removes unreferenced
// manifests and blobs from the state, applies retention policies, and advances the cluster hour, a replicated counter
// that determines when leases expire. Each node then deletes the files of removed blobs on its own; see package
// blobsync.
type collector struct {
	state  *fsm.State
	log    Log
	leases *Leases
	audit  func(repo string, tags []string) // writes deleted tags to the audit log; may be nil
	logger *slog.Logger

	hourLength time.Duration // see Config.Hour

	// Only the goroutine of run uses the following fields.
	hour      uint32    // the cluster hour that this node last saw
	hourStart time.Time // when this node first saw that hour
}

// run does the collector's work once a minute, until ctx ends.
func (c *collector) run(ctx context.Context) {
	const minutesPerPullReport = 10

	c.hourStart = time.Now()
	minute := 0

	wait.Every(ctx, c.hourLength/minutesPerHour, func() {
		minute++
		if minute%minutesPerPullReport == 0 {
			if err := c.leases.ReportPulls(ctx); err != nil {
				c.logFailure(ctx, "can't record which images were pulled", err)
				return // Garbage collection could remove the images whose pulls weren't recorded.
			}
		}

		if err := c.collect(ctx); err != nil {
			c.logFailure(ctx, "can't remove deleted images from the state", err)
		}
	})
}

// collect keeps track of the cluster hour, and runs garbage collection if this node is the leader. When an hour has
// passed, the leader also starts the next cluster hour and applies the retention policies.
func (c *collector) collect(ctx context.Context) error {
	// Followers track the hour too, so that a change of leader doesn't restart it.
	err := c.observeHour()
	if !c.log.Leading() {
		return nil
	}
	if err != nil {
		return err
	}

	if time.Since(c.hourStart) < c.hourLength {
		return c.sweep(ctx, false)
	}

	// Leases expire only when a new hour starts, so the images in use have to be renewed just before that.
	if err := c.leases.renewInUse(ctx); err != nil {
		return err
	}
	if err := c.sweep(ctx, true); err != nil {
		return err
	}

	if err := c.applyRetention(ctx, Step{}, new(RetentionResult)); err != nil {
		c.logFailure(ctx, "can't apply the retention policies", err)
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

// logFailure logs a warning about work that will be retried, unless the node is shutting down.
func (c *collector) logFailure(ctx context.Context, message string, err error, args ...any) {
	if ctx.Err() == nil {
		c.logger.Warn(message+"; will try again later", append(args, "err", err)...)
	}
}

// sweep removes the unreferenced manifests and blobs whose leases have expired; see fsm.Sweep. If startNextHour is set,
// it also advances the cluster hour.
func (c *collector) sweep(ctx context.Context, startNextHour bool) error {
	isDue, err := c.state.IsSweepDue()
	if err != nil {
		return err
	}
	if !isDue && !startNextHour {
		return nil
	}

	// A new hour lets leases expire, which is only safe if this node has read the images in use from an intact state.
	checkState := c.state.WaitChecked
	if startNextHour {
		checkState = c.state.Verify
	}
	if err := checkState(ctx); err != nil {
		return err
	}

	cmd := fsm.Sweep{Hour: c.hour}
	if startNextHour {
		cmd.Hour++
	}

	var total Collected
	defer func() {
		if total.Removed > 0 {
			c.logger.Info("removed unreferenced manifests and blobs", "things", total.Removed, "bytes", total.Freed)
		}
	}()

	propose := func(cmd fsm.Command) (fsm.Result, error) { return c.log.Propose(ctx, cmd) }
	var from []byte

	for {
		batch, err := sweepBatch(propose, cmd, from)
		if err != nil {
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

package images

import (
	"context"
	"log/slog"
	"time"

	"pier/fsm"
	"pier/internal/wait"
)

// collector does the regular work. On the leader, it counts the hours that the cluster has run, removes unreferenced
// manifests and blobs from the state, and applies retention policies. Each node then removes the files by itself, see
// package blobsync.
type collector struct {
	state  *fsm.State
	log    Log
	leases *Leases
	audit  func(repo string, tags []string) // see Config.AuditRetention
	logger *slog.Logger
}

// run works once a minute until ctx ends.
func (c *collector) run(ctx context.Context) {
	var hour uint32
	began := time.Now() // when this node saw the hour begin
	minute := 0
	wait.Every(ctx, time.Minute, func() {
		// A leader that can't report its pulls doesn't sweep: the sweep could remove what was pulled.
		if minute++; minute%10 == 0 && c.failed(ctx, "can't record which images were pulled", c.leases.ReportPulls(ctx)) {
			return
		}
		now, err := c.state.Hour()
		if err == nil && now != hour {
			hour, began = now, time.Now()
		}
		if !c.log.Leading() {
			return
		}
		next := time.Since(began) >= time.Hour
		if err == nil && next { // leases end only when an hour begins
			err = c.leases.renewInUse(ctx)
		}
		if err == nil {
			err = c.sweep(ctx, hour, next)
		}
		if !c.failed(ctx, "can't remove deleted images from the state", err) && next {
			c.failed(ctx, "can't apply the retention policies", c.applyRetention(ctx))
		}
	})
}

// failed reports whether err is an error. It logs a warning, unless the node is stopping.
func (c *collector) failed(ctx context.Context, message string, err error, args ...any) bool {
	if err != nil && ctx.Err() == nil {
		c.logger.Warn(message+"; will try again later", append(args, "err", err)...)
	}
	return err != nil
}

// sweep removes unreferenced manifests and blobs after the end of their lease, see fsm.Sweep. If next is set, it begins
// the next hour.
func (c *collector) sweep(ctx context.Context, hour uint32, next bool) error {
	due, err := c.state.IsSweepDue()
	if next {
		hour++
	}
	removed, freed := 0, int64(0)
	for more := next || due; more && err == nil; {
		var answer fsm.Answer
		if answer, err = c.log.Propose(ctx, fsm.Sweep{Hour: hour}); err == nil {
			done := answer.(fsm.SweepAnswer)
			removed, freed, more = removed+done.Removed, freed+done.Freed, done.More
		}
	}
	if removed > 0 {
		c.logger.Info("removed manifests and blobs that no tag needs", "things", removed, "bytes", freed)
	}
	return err
}

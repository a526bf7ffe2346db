package images_test

import (
	"context"
	"testing"
	"time"

	"pier/fsm"
	"pier/images"
	"pier/images/propose"
	"pier/internal/model"
)

func TestCollectInSteps(t *testing.T) {
	withRegistry(t, func(ctx context.Context, r registry) {
		r.push("latest")
		r.push("latest")

		days, err := r.all.Catalog.Reclaimable(ctx, r.viewer, "app")
		r.Must(days, err)

		step := images.Step{Until: time.Now().Add(-time.Second)}
		var freed int64
		steps := 0

		for ; steps == 0 || step.Resume != ""; steps++ {
			collected, err := r.repos.Collect(ctx, r.caller, "app", false, step)
			r.Must(collected, err)
			freed += collected.Freed
			step.Resume = collected.Resume
		}

		if steps < 2 || freed != days[0].Bytes {
			t.Errorf("%d steps freed %d bytes, but the forecast was %v", steps, freed, days)
		}
	})
}

// upgradingLog refuses new commands, as propose.Proposer does while a member runs version 0.1.0.
type upgradingLog struct{ propose.Log }

func (upgradingLog) CheckLevel(_ context.Context, level int) error {
	if level > 1 {
		return model.NeedsUpgrade("old")
	}
	return nil
}

func (l upgradingLog) Propose(ctx context.Context, cmd fsm.Command) (fsm.Result, error) {
	if err := l.CheckLevel(ctx, fsm.LevelOf(cmd)); err != nil {
		return nil, err
	}
	return l.Log.Propose(ctx, cmd)
}

func TestCollectDuringAnUpgradeFinishesInOneStep(t *testing.T) {
	withRegistry(t, func(ctx context.Context, r registry) {
		r.push("latest")
		r.push("latest")

		days, err := r.all.Catalog.Reclaimable(ctx, r.viewer, "app")
		r.Must(days, err)

		node := r.Nodes[0]
		node.UseLog(upgradingLog{Log: node.Log})

		step := images.Step{Until: time.Now().Add(-time.Second)}
		collected, err := node.Images.Repositories.Collect(ctx, r.caller, "app", false, step)
		r.Must(collected, err)

		r.expect(collected.Resume, "")
		r.expect(collected.Freed, days[0].Bytes)
	})
}

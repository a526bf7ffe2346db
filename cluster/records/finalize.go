package records

import (
	"context"
	"errors"
	"strconv"
	"time"

	"pier/fsm"
	"pier/internal/late"
	"pier/internal/model"
	"pier/internal/outcome"
	"pier/internal/wait"
)

// rollbackHours is how long all nodes must have run a new version before the cluster finalizes the upgrade by itself.
// It counts cluster hours, so a wrong clock can't shorten it. The extra hour stands for the one that has already begun.
const rollbackHours = 7*24 + 1

// FinalizeWhenDue migrates older data as soon as all members can follow, and finalizes a pending upgrade once all nodes
// have run the new version for seven days, unless that would block a pull. It acts only on the leader, runs until ctx
// is canceled, and always returns nil.
func (r Records) FinalizeWhenDue(ctx context.Context) error {
	for wait.Sleep(ctx, r.checkInterval()) == nil {
		var err error
		if r.Log.Leading() {
			err = r.advanceUpgrade(ctx)
		}
		r.Outcomes.Job(outcome.Finalization, err)
	}

	return nil
}

// checkInterval is short until the state is migrated, because the cluster refuses pushes for that long.
func (r Records) checkInterval() time.Duration {
	if r.State.IsMigrated() {
		return time.Minute
	}
	return time.Second
}

// advanceUpgrade takes the steps of an upgrade that are due.
func (r Records) advanceUpgrade(ctx context.Context) error {
	if err := r.advanceLevel(ctx); err != nil || !r.State.LacksMirrorQuotas() {
		return err
	}

	_, err := r.Log.Propose(ctx, fsm.SeparateMirrorQuotas{})
	return err
}

// advanceLevel schedules the finalization of a pending upgrade, postpones it while a node is recorded with an older
// version or while it would block a pull, and carries it out when it is due. A new cluster has no version to go back
// to, so it is due at once. Older data doesn't wait for that time, but moves to fsm.MinLevel, which the previous
// release can still open.
func (r Records) advanceLevel(ctx context.Context) error {
	if r.State.Level() >= r.Level {
		return nil
	}
	if err := r.Log.Current(ctx); err != nil {
		return err
	}

	upgrade, err := r.State.Upgrade(r.Level)
	if err != nil || !upgrade.Pending {
		return err
	}

	due := upgrade.FinalizeHour
	switch {
	case upgrade.IsNewCluster:
		due = upgrade.Hour
	case upgrade.HasOldNodes || !upgrade.IsScheduled:
		due = upgrade.Hour + rollbackHours
	case upgrade.Hour >= due && r.BlocksPulls(ctx):
		due = upgrade.Hour + 1
	}

	switch {
	case !upgrade.IsScheduled || due != upgrade.FinalizeHour:
		return r.proposeWhile(ctx, upgrade, fsm.SetSetting{Key: fsm.SettingFinalizeHour, Value: strconv.Itoa(due)})
	case upgrade.Hour >= due:
		return r.finalize(ctx, upgrade, r.Level)
	case upgrade.CanMigrate:
		return r.finalize(ctx, upgrade, fsm.MinLevel)
	default:
		return nil
	}
}

// finalize raises the state to a level, and then schedules what remains of the upgrade.
func (r Records) finalize(ctx context.Context, upgrade fsm.Upgrade, level int) error {
	cmd, err := r.State.FinalizeCommand(level)
	if err != nil {
		return err
	}

	err = r.proposeWhile(ctx, upgrade, cmd)
	if errors.Is(err, model.ErrNeedsUpgrade) {
		return nil // A member hasn't recorded its start yet, and will take this step when it does.
	}
	if err != nil || r.State.Level() < level {
		return err
	}

	return r.advanceLevel(ctx)
}

var errUpgradeChanged = errors.New("the upgrade has changed")

// proposeWhile proposes a step of an upgrade, or starts over if the upgrade has changed since it was read. For example,
// a node may have been rolled back while this one was paused.
func (r Records) proposeWhile(ctx context.Context, upgrade fsm.Upgrade, cmd fsm.Command) error {
	confirm := func(ctx context.Context, _ bool) error {
		if err := r.Log.Current(late.WithoutChecks(ctx)); err != nil {
			return err
		}

		current, err := r.State.Upgrade(r.Level)
		if err != nil {
			return err
		}

		// A policy or an image that was added in the meantime may be in the way.
		finalize, isFinalize := cmd.(fsm.Finalize)
		endsRollback := isFinalize && finalize.To > fsm.MinLevel
		if current != upgrade || (endsRollback && r.BlocksPulls(late.WithoutChecks(ctx))) {
			return errUpgradeChanged
		}
		return nil
	}

	_, err := r.Log.Propose(late.WithCheck(ctx, time.Now(), confirm), cmd)
	if errors.Is(err, errUpgradeChanged) {
		return r.advanceLevel(ctx)
	}
	return err
}

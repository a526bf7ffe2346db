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

// FinalizeWhenDue finalizes a pending upgrade once all nodes have run the new version for seven days. It acts only on
// the leader, runs until ctx is canceled, and always returns nil.
func (r Records) FinalizeWhenDue(ctx context.Context) error {
	wait.Every(ctx, time.Minute, func() {
		var err error
		if r.Log.Leading() {
			err = r.advanceUpgrade(ctx)
		}
		r.Outcomes.Job(outcome.Finalization, err)
	})

	return nil
}

// advanceUpgrade schedules the finalization of a pending upgrade, postpones it while a node is recorded with an older
// version, and carries it out when it is due. A new cluster has no version to go back to, so it is due at once.
func (r Records) advanceUpgrade(ctx context.Context) error {
	if r.Level < fsm.FirstFinalizedLevel || r.State.Level() >= r.Level {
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
	}

	if !upgrade.IsScheduled || due != upgrade.FinalizeHour {
		return r.proposeWhile(ctx, upgrade, fsm.SetSetting{Key: fsm.SettingFinalizeHour, Value: strconv.Itoa(due)})
	}
	if upgrade.Hour < due {
		return nil
	}

	finalize, err := r.State.FinalizeCommand(r.Level)
	if err != nil {
		return err
	}

	err = r.proposeWhile(ctx, upgrade, finalize)
	if errors.Is(err, model.ErrNeedsUpgrade) {
		return nil // A member hasn't recorded its start yet, and will finalize the upgrade when it does.
	}

	return err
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
		if err == nil && current != upgrade {
			return errUpgradeChanged
		}
		return err
	}

	_, err := r.Log.Propose(late.WithCheck(ctx, time.Now(), confirm), cmd)
	if errors.Is(err, errUpgradeChanged) {
		return r.advanceUpgrade(ctx)
	}
	return err
}

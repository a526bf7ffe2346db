package promises

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"pier/api/client"
	"pier/cluster/records"
	"pier/cmd/pier/config"
	"pier/cmd/pier/repair"
	"pier/fsm"
	"pier/internal/model"
	"pier/test/kit/apitest"
	"pier/test/kit/bubble"
	"pier/test/kit/harness"
	"pier/test/kit/tier"
)

const previousLevel = fsm.Level - 1

// startPreviousVersion starts nodes that claim to run the previous version. test/e2e/upgrade runs the real one.
func startPreviousVersion(t *testing.T, size int) *harness.Cluster {
	return harness.StartConfigured(t, size, func(x *harness.Node, _ *config.Config) {
		if x.Level == 0 {
			x.Level = previousLevel
		}
	})
}

func restartWithLevel(c *harness.Cluster, level int, nodes ...*harness.Node) {
	for _, x := range nodes {
		x.Stop()
		x.Level = level
		x.Start()
		c.WaitReady()
	}
}

// skipClusterHours advances the cluster hour without waiting for it, and then lets the leader react.
func skipClusterHours(c *harness.Cluster, hours int) {
	leader := c.Leader()
	for range hours {
		hour, err := leader.State().Hour()
		c.Must(err)
		c.Must(leader.BeginHour(c.T.Context(), hour+1))
	}

	time.Sleep(time.Minute + time.Second)
}

func wantLevel(c *harness.Cluster, when string, want int) {
	c.T.Helper()
	if got := c.Leader().State().Level(); got != want {
		c.T.Fatalf("%s, the cluster's feature level = %d, want %d", when, got, want)
	}
}

func TestNewClusterNeedsNoFinalization(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		for _, size := range []int{1, 3} {
			wantLevel(harness.Start(t, size), "after the start", fsm.Level)
		}
	})
}

func TestAdministratorFinalizesAnUpgrade(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := startPreviousVersion(t, 3)
		x := c.Nodes[0]

		restartWithLevel(c, fsm.Level, c.Nodes[:2]...)
		err := client.FinalizeUpgrade.Run(t.Context(), x.Control(), client.None{})
		if !strings.Contains(fmt.Sprint(err), "on node n3") {
			t.Errorf("finalizing with an old node: got %v, want an error that names n3", err)
		}

		restartWithLevel(c, fsm.Level, c.Nodes[2])
		c.Eventually("the cluster is healthy, and mentions the pending step", func() bool {
			status, err := client.GetStatus.Do(t.Context(), x.Control(), client.None{})
			return err == nil && status.Healthy && status.Upgrade != nil && !status.Upgrade.HasOldNodes
		})

		findings, err := client.Diagnose.Do(t.Context(), x.Control(), client.None{})
		c.Must(err)
		isReminder := func(f client.Finding) bool { return f.Check == "upgrade" && f.Level == client.LevelWarning }
		if !slices.ContainsFunc(findings, isReminder) {
			t.Errorf("the doctor's findings = %+v, want a warning that the upgrade isn't finalized", findings)
		}
		wantLevel(c, "after the last restart", previousLevel)

		c.Must(client.FinalizeUpgrade.Run(t.Context(), x.Control(), client.None{}))
		c.Eventually("the nodes compare their states", func() bool {
			status, err := client.GetStatus.Do(t.Context(), x.Control(), client.None{})
			return err == nil && status.Upgrade == nil && !status.Nodes[2].StateAgreed.IsZero()
		})
	})
}

func TestUpgradeFinalizesItselfAfterSevenDays(t *testing.T) {
	tier.Full(t)

	const week = 7 * 24

	bubble.Test(t, func(t *testing.T) {
		for _, size := range []int{1, 3} {
			c := startPreviousVersion(t, size)
			restartWithLevel(c, fsm.Level, c.Nodes...)
			skipClusterHours(c, 100)

			// An upgrade is finalized automatically after seven days. Rolling back to the previous version must reset that
			// countdown, but an ordinary restart must not.
			restartWithLevel(c, previousLevel, c.Nodes...)
			skipClusterHours(c, 100)
			restartWithLevel(c, fsm.Level, c.Nodes...)
			skipClusterHours(c, week)
			restartWithLevel(c, fsm.Level, c.Nodes...)
			wantLevel(c, "in the last hour", previousLevel)

			skipClusterHours(c, 1)
			wantLevel(c, "after seven days", fsm.Level)
		}
	})
}

func TestLateFinalizationNoticesARollback(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		const nextLevel = fsm.Level + 1 // The fixture has already reached fsm.Level.

		f := apitest.New(t, 1, nil)
		node := f.Nodes[0]
		boot := func(epoch uint64, level int) { f.Propose(fsm.BootNode{ID: node.ID, Epoch: epoch, Level: level}) }

		boot(2, nextLevel)
		f.Propose(fsm.SetSetting{Key: fsm.SettingFinalizeHour, Value: "0"})

		hasRolledBack := false
		log := apitest.HoldUp[fsm.Finalize](node.Log, func() {
			boot(3, fsm.Level)
			hasRolledBack = true
		})

		nodes := records.Records{State: node.State.State, Log: log, Level: nextLevel}
		nodes.BlocksPulls = func(context.Context) bool { return false }
		nodes.Booted = func(context.Context) error { return nil }
		f.Must(nil, nodes.Boot(t.Context(), model.Node{ID: "this", Epoch: 1}))

		if level := node.State.Level(); !hasRolledBack || level != fsm.Level {
			t.Errorf("a rollback overtook the finalization = %t, and the level = %d; want true and an older level",
				hasRolledBack, level)
		}
	})
}

func TestRecoveryAfterARollbackDoesNotFinalizeTheUpgradeEarly(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := startPreviousVersion(t, 1)
		x := c.Nodes[0]
		restartWithLevel(c, fsm.Level, x)
		restartWithLevel(c, previousLevel, x)
		skipClusterHours(c, 8*24)

		x.Stop()
		_, err := repair.Recover(x.Dir, repair.Accept{})
		c.Must(err)

		restartWithLevel(c, fsm.Level, x)
		wantLevel(c, "after the recovery", previousLevel)
	})
}

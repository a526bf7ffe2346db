package recovery

import (
	"testing"

	"pier/cmd/pier/repair"
	"pier/test/kit/bubble"
	"pier/test/kit/harness"
	"pier/test/kit/statefile"
	"pier/test/kit/tier"
)

func TestForcedRecoveryAcceptsADamagedButConsistentState(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		c := harness.StartWith(t, 3, harness.Options{TrailingLogs: harness.ShortLog})
		img := harness.NewImage("app", "release", 100)
		c.Must(c.Leader().Push(img))
		truncateRaftLogs(c, img)

		for _, x := range c.Nodes {
			x.Stop()
			statefile.Flip(t, x.StatePath(), "events", "release", 1)
		}

		inconsistent := c.Nodes[1]
		statefile.Flip(t, inconsistent.StatePath(), "tags", "release", 1)
		_, err := repair.Recover(inconsistent.Dir, true)
		wantErrorWith(t, "force an inconsistent state", err, "records are inconsistent")

		// Examine is a dry run of the forced recovery. It must leave the damage detectable, so that a recovery without
		// --force still fails afterwards.
		chosen := c.Nodes[0]
		if survivor, err := repair.Examine(chosen.Dir, true); err != nil || !survivor.Forced {
			t.Errorf("Examine = %+v, %v; want a forced state", survivor, err)
		}
		_, err = repair.Recover(chosen.Dir, false)
		wantErrorWith(t, "recover without force", err, "add --force")

		if survivor, err := repair.Recover(chosen.Dir, true); err != nil || !survivor.Forced {
			t.Fatalf("Recover = %+v, %v; want a forced state", survivor, err)
		}
		chosen.Start()

		for _, x := range c.Others(chosen) {
			c.Must(repair.Rejoin(x.Dir))
			x.Start()
		}

		c.WaitReady()
		c.Whole(img)
		waitForAgreement(c, inconsistent)
	})
}

func TestForcedRecoveryPrefersTheLog(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c, pushed := startPopulated(t, 1)
		x := c.Nodes[0]
		x.Stop()
		damagePolicy(c, x)

		if survivor, err := repair.Recover(x.Dir, true); err != nil || survivor.Forced {
			t.Errorf("Recover = %+v, %v; want a state that is rebuilt from the log", survivor, err)
		}

		x.Start()
		c.Whole(pushed...)
	})
}

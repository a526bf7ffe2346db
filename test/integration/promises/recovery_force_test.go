package promises

import (
	"bytes"
	"encoding/binary"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"testing"

	bolt "go.etcd.io/bbolt"

	"pier/cmd/pier/repair"
	"pier/test/kit/bubble"
	"pier/test/kit/harness"
	"pier/test/kit/statefile"
	"pier/test/kit/tier"
)

var (
	forced = repair.Accept{WrongChecksum: true}
	older  = repair.Accept{OlderState: true}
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
		_, err := repair.Recover(inconsistent.Dir, forced)
		wantErrorWith(t, "force an inconsistent state", err, "records are inconsistent")

		// Examine is a dry run of the forced recovery. It must leave the damage detectable, so that a recovery without
		// --force still fails afterwards.
		chosen := c.Nodes[0]
		if survivor, err := repair.Examine(chosen.Dir, forced); err != nil || !survivor.Forced {
			t.Errorf("Examine = %+v, %v; want a forced state", survivor, err)
		}
		_, err = repair.Recover(chosen.Dir, repair.Accept{})
		wantErrorWith(t, "recover without force", err, "add --force")

		if survivor, err := repair.Recover(chosen.Dir, forced); err != nil || !survivor.Forced {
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

		if survivor, err := repair.Recover(x.Dir, forced); err != nil || survivor.Forced {
			t.Errorf("Recover = %+v, %v; want a state that is rebuilt from the log", survivor, err)
		}

		x.Start()
		c.Whole(pushed...)
	})
}

// damageStateAndLog returns a stopped node with two images. Its state has a wrong checksum, and its log is intact only
// up to the first image.
func damageStateAndLog(t *testing.T) (c *harness.Cluster, first, second harness.Image) {
	c, first = harness.StartWithImage(t, 1)
	x := c.Nodes[0]
	c.Quiesce()
	entry := binary.BigEndian.AppendUint64(nil, x.State().AppliedIndex()+1)

	second = harness.NewImage("app", "release", 100)
	c.Must(x.Push(second))
	x.Stop()
	statefile.Flip(t, x.StatePath(), "events", "release", 1)

	emptyJournal(c, x)
	db, err := bolt.Open(filepath.Join(x.Dir, "raft.db"), 0o600, nil)
	c.Must(err)

	damage := func(tx *bolt.Tx) error { return tx.Bucket([]byte("logs")).Put(entry, []byte("damaged")) }
	c.Must(errors.Join(db.Update(damage), db.Close()))
	return c, first, second
}

func TestRecoveryPrefersTheDamagedStateToAnOlderOne(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c, first, second := damageStateAndLog(t)
		x := c.Nodes[0]

		_, err := repair.Recover(x.Dir, repair.Accept{})
		wantErrorWith(t, "recover from a part of the log", err, "--accept-older")

		c.Must(repair.Rejoin(x.Dir))
		_, err = repair.Recover(x.Dir, forced)
		c.Must(err)

		x.Start()
		c.WaitReady()
		c.Whole(first, second)
	})
}

func TestRecoveryKeepsTheStateThatItReplaces(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c, first, _ := damageStateAndLog(t)
		x := c.Nodes[0]

		earlier := x.StatePath() + ".damaged"
		c.Must(os.WriteFile(earlier, []byte("from an earlier repair"), 0o600))
		damaged, err := os.ReadFile(x.StatePath())
		c.Must(err)

		before, _ := filepath.Glob(filepath.Join(x.Dir, "*"))
		_, err = repair.Examine(x.Dir, older)
		c.Must(err)
		if after, _ := filepath.Glob(filepath.Join(x.Dir, "*")); !slices.Equal(before, after) {
			t.Errorf("files after a dry run = %q, want %q", after, before)
		}

		survivor, err := repair.Recover(x.Dir, older)
		c.Must(err)
		kept, _ := os.ReadFile(survivor.KeptFile)
		if !bytes.Equal(kept, damaged) || survivor.KeptFile == earlier || survivor.LostEntries == 0 {
			t.Errorf("Recover = %+v, want lost entries, and the unchanged state under a new name", survivor)
		}

		x.Start()
		c.WaitReady()
		c.Whole(first)
	})
}

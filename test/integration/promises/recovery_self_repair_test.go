package promises

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"pier/api/client"
	"pier/cmd/pier/config"
	"pier/cmd/pier/node"
	"pier/fsm"
	"pier/internal/disk"
	"pier/test/kit/bubble"
	"pier/test/kit/harness"
	"pier/test/kit/statefile"
	"pier/test/kit/tier"
)

// truncateRaftLogs makes the nodes with a short log forget their first entries for good. Entries that are deleted from
// the journal reappear after a restart, so the journal has to overflow first.
func truncateRaftLogs(c *harness.Cluster, img harness.Image) {
	leader := c.Leader()
	for range 300 {
		c.Must(leader.PushManifests(img))
	}
	harness.CutLog()
}

func TestMemberHealsEveryDamagedFile(t *testing.T) {
	tier.Full(t)

	// Repairing both files needs a majority of intact nodes, so the two-node cluster skips the last set.
	fileSets := [][]string{{"state.db"}, {"raft.db"}, {"raft.db-journal"}, {"state.db", "raft.db"}}

	for _, setup := range []struct {
		nodes        int
		trailingLogs uint64
		fileSets     int
	}{{3, 0, 4}, {3, harness.ShortLog, 4}, {2, harness.ShortLog, 3}} {
		bubble.Run(t, fmt.Sprintf("%+v", setup), func(t *testing.T) {
			c := harness.StartWith(t, setup.nodes, harness.Options{TrailingLogs: setup.trailingLogs})
			img := harness.NewImage("app", "first", 100)
			c.Must(c.Leader().Push(img))
			truncateRaftLogs(c, img)

			x := c.Follower()
			id := x.ID()

			for _, files := range fileSets[:setup.fileSets] {
				for _, ruin := range statefile.Ruins {
					t.Logf("%v: %s", files, ruin.Name)
					last := harness.NewImage("app", "last", 100)
					c.Must(x.PushPatiently(last))

					x.Kill()
					for _, file := range files {
						c.Must(ruin.Apply(filepath.Join(x.Dir, file)))
					}

					x.Start()
					c.WaitReady()
					c.Whole(img, last)
					c.Eventually("the node votes", x.Cluster().Voting)
				}
			}

			if x.ID() != id {
				t.Errorf("the node has the ID %s, want its old ID %s", x.ID(), id)
			}
			wantStateFinding(c, x, client.LevelWarning)
		})
	}
}

// Raft panics if the state doesn't tell it where to continue a truncated log. A node that starts alone with such a
// state must refuse to, and repair itself once its peers are back.
func TestStateWithoutItsPositionIsRepaired(t *testing.T) {
	for _, key := range tier.Pick([]string{"applied"}, []string{"applied", "configuration"}) {
		bubble.Run(t, key, func(t *testing.T) {
			c := harness.StartWith(t, 3, harness.Options{TrailingLogs: harness.ShortLog})
			img := harness.NewImage("app", "first", 100)
			c.Must(c.Leader().Push(img))
			truncateRaftLogs(c, img)

			for _, x := range c.Nodes {
				x.Kill()
			}

			x := c.Nodes[0]
			statefile.Flip(t, x.StatePath(), "meta", key, 1)
			wantErrorWith(t, "start alone", x.TryStart(), "damaged")

			for _, peer := range c.Others(x) {
				peer.Start()
			}
			c.Eventually("the node starts", func() bool { return x.TryStart() == nil })
			c.WaitReady()
			c.Whole(img)
		})
	}
}

// lastWitness describes three stopped nodes, of which one has missed an acknowledged push.
type lastWitness struct {
	leader, witness, lagging *harness.Node
	image                    harness.Image
}

// stopAfterMissedPush pushes an image while one follower is down, and then kills the other two nodes.
func stopAfterMissedPush(c *harness.Cluster) lastWitness {
	leader := c.Leader()
	w := lastWitness{leader, c.Others(leader)[0], c.Others(leader)[1], harness.NewImage("app", "missed", 100)}

	w.lagging.Stop()
	c.Must(leader.PushPatiently(w.image))
	c.Quiesce()

	w.witness.Kill()
	leader.Kill()
	return w
}

// A node with a damaged state is repaired from its only running peer, which has missed a push. The repaired node must
// replay that push from its own Raft log.
func TestOnePeerRepairsAState(t *testing.T) {
	tier.Full(t)

	for _, readable := range []bool{true, false} {
		bubble.Run(t, fmt.Sprint("readable=", readable), func(t *testing.T) {
			c, pushed := startPopulated(t, 3)
			w := stopAfterMissedPush(c)

			if readable {
				// The node starts alone, so it is repaired while it runs.
				damagePolicy(c, w.witness)
				w.witness.Start()
				w.lagging.Start()
				completeRepair(c, w.witness)
			} else {
				c.Must(os.Truncate(w.witness.StatePath(), 5000))
				w.lagging.Start()
				w.witness.Start()
			}

			later := harness.NewImage("app", "later", 100)
			c.Must(w.lagging.PushPatiently(later))

			w.leader.Start()
			c.Whole(append(pushed, w.image, later)...)
		})
	}
}

// Whatever else is damaged, a node whose log has lost a push must not help the lagging node to become the leader.
func TestNodeWithLostLogDoesNotElectALaggingPeer(t *testing.T) {
	tier.Full(t)

	flipPolicy := func(t *testing.T, path string) error {
		statefile.Flip(t, path, "policies", "\x11", 0x10)
		return nil
	}
	states := map[string]func(*testing.T, string) error{
		"intact":  func(*testing.T, string) error { return nil },
		"flipped": flipPolicy,
		"missing": func(_ *testing.T, path string) error { return os.Remove(path) },
	}

	for name, damageState := range states {
		for _, ruin := range statefile.Ruins {
			bubble.Run(t, name+" state, "+ruin.Name+" log", func(t *testing.T) {
				c, _ := startPopulated(t, 3)
				w := stopAfterMissedPush(c)

				c.Must(damageState(t, w.witness.StatePath()))
				c.Must(ruin.Apply(filepath.Join(w.witness.Dir, "raft.db")))
				wantNoElectionWithoutLeader(c, w)
			})
		}
	}
}

// A node with a damaged state and a truncated Raft journal must not help to elect a leader. A peer can replace its
// state, but the journal may have held further entries.
func TestNodeWithTruncatedJournalDoesNotVoteAfterRepair(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		c, pushed := startPopulated(t, 3)
		w := lastWitness{c.Nodes[0], c.Nodes[1], c.Nodes[2], pushed[0]}
		for _, x := range c.Nodes {
			x.Kill()
		}

		damagePolicy(c, w.witness)
		journal := filepath.Join(w.witness.Dir, "raft.db-journal")
		c.Must(os.Truncate(journal, 8<<10))
		c.Must(os.Truncate(journal, 1<<20))

		wantNoElectionWithoutLeader(c, w)
	})
}

// A node must not be repaired from a peer whose state is older than the start of the node's Raft log, because the
// entries in between would be lost.
func TestRepairRefusesAPeerStateOlderThanTheLog(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		c := harness.StartWith(t, 3, harness.Options{TrailingLogs: harness.ShortLog})
		c.Quiesce()
		w := stopAfterMissedPush(c)

		w.leader.Start()
		w.witness.Start()
		c.WaitReady()
		truncateRaftLogs(c, w.image)

		w.leader.Kill()
		w.witness.Kill()
		statefile.Flip(t, w.witness.StatePath(), "events", "missed", 1)

		wantNoElectionWithoutLeader(c, w)
		if w.witness.Logged("no verified state that reaches log entry") == 0 {
			t.Error("the damaged node logged no refusal of the lagging peer's outdated state, want one")
		}
	})
}

// wantNoElectionWithoutLeader checks that the other two nodes elect no leader until the former leader returns, and that
// the image is intact afterwards.
func wantNoElectionWithoutLeader(c *harness.Cluster, w lastWitness) {
	c.T.Helper()

	w.lagging.Start()
	_ = w.witness.TryStart() // The node exits if it can neither repair nor use its files.
	time.Sleep(30 * time.Second)

	if id, ok := w.lagging.Cluster().Leader(); ok {
		c.T.Fatalf("%s has been elected, want no leader", id)
	}

	w.witness.Stop()
	w.leader.Start()
	c.WaitReady()

	w.witness.Start()
	c.Whole(w.image)
}

func TestPullsByDigestContinueWithoutAnyIntactState(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		c := harness.StartWithFlags(t, "--replicas=2", "", "", "")
		img := harness.NewImage("app", "release", 100, 100, 100, 100)
		c.Must(c.Leader().Push(img))
		c.Quiesce()

		for _, x := range c.Nodes {
			statefile.Flip(t, x.StatePath(), "events", "release", 1)
			wantErrorWith(t, "check", x.State().Verify(t.Context()), "is damaged")
		}
		c.Nodes[0].Stop()
		c.Nodes[0].Start()
		time.Sleep(10 * time.Second)

		for _, x := range c.Nodes {
			wantProbe(c, x, "/readyz", http.StatusOK)
			wantProbe(c, x, "/readyz?for=push", http.StatusServiceUnavailable)
			c.Must(x.PullDigests(img))
			wantErrorWith(t, "pull by tag", x.Pull(img), "state is damaged")
		}

		for _, x := range c.Nodes {
			x.Stop()
			statefile.Flip(t, x.StatePath(), "events", "releasd", 1)
			x.Start()
		}
	})
}

func TestRepairGivesUpOnAPeerWhoseDiskHangs(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		c, pushed := startPopulated(t, 5)
		// Hang the disk of the first node, whose address comes first in the list of peers.
		sick, damaged := c.Nodes[0], c.Nodes[4]

		// Enlarge the state, because only the copy of a large state has to wait for other disk writes.
		for i := range 9 {
			_, err := sick.Log().Propose(t.Context(), fsm.SetSetting{Key: fmt.Sprint(i), Value: strings.Repeat("x", 1<<20)})
			c.Must(err)
		}

		damaged.Stop()
		damagePolicy(c, damaged)

		// Block the peer's disk with a large write that hangs, so that the peer can't copy its state for the repair.
		responds := make(chan error)
		go func() { _ = sick.Node.Disk().Do(1<<30, func() error { return <-responds }) }()

		began := time.Now()
		damaged.Start()
		waited := time.Since(began)
		close(responds)

		if waited < disk.HangTime || waited > 2*disk.HangTime {
			t.Errorf("the repair has waited for %s of simulated time, want a little more than %s", waited, disk.HangTime)
		}
		c.Whole(pushed...)
	})
}

func TestRepairAtTheStartCanBeInterrupted(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		var cfg config.Config
		c := harness.StartConfigured(t, 3, func(_ *harness.Node, latest *config.Config) { cfg = *latest })
		x := c.Nodes[2]

		x.Stop()
		c.Must(os.Truncate(x.StatePath(), 5000))
		c.Net.Freeze(x.Name)

		ctx, cancel := context.WithCancel(t.Context())
		time.AfterFunc(time.Second, cancel)
		if _, err := node.New(ctx, cfg, node.Options{Network: c.Net.Of(x.Name)}); !errors.Is(err, context.Canceled) {
			t.Errorf("New = %v, want context.Canceled", err)
		}
	})
}

func TestDamagedIDIsRefused(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := harness.Start(t, 3)
		x := c.Follower()
		x.Stop()

		path := filepath.Join(x.Dir, "node.json")
		identity, err := os.ReadFile(path)
		c.Must(err)
		identity[strings.Index(string(identity), x.ID())] ^= 1
		c.Must(os.WriteFile(path, identity, 0o600))

		wantErrorWith(t, "start", x.TryStart(), "node.json is damaged")
	})
}

// The only voter must refuse to start with a damaged Raft log. It can't be repaired from non-voters, because they may
// lack acknowledged pushes.
func TestSoleVoterRefusesToStartWithDamagedLog(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := harness.StartWithFlags(t, "", "", "--voter=false", "--voter=false")
		x := c.Nodes[0]
		c.Eventually("one node votes", func() bool {
			return c.Nodes[1].Cluster().Role() == "nonvoter" && c.Nodes[2].Cluster().Role() == "nonvoter"
		})
		c.Quiesce()
		x.Stop()
		intact := x.SaveDisk()

		for _, file := range []string{"raft.db", "state.db"} {
			c.Must(os.Truncate(filepath.Join(x.Dir, file), 9000))
			wantErrorWith(t, "start with a damaged "+file, x.TryStart(), "pier cluster recover")
		}

		x.RestoreDisk(intact)
		x.Start()
	})
}

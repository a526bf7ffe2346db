package promises

import (
	"encoding/hex"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"pier/api/backup"
	"pier/api/client"
	"pier/fsm"
	"pier/internal/boltfile"
	"pier/test/kit/bubble"
	"pier/test/kit/harness"
	"pier/test/kit/statefile"
	"pier/test/kit/tier"
)

// These are the messages with which a node reports damage.
const (
	logStateDamaged    = `msg="this node's state is damaged"`
	logManifestDamaged = "a manifest in the state file is damaged"
)

// startPopulated starts a cluster that has a policy, a webhook, an image in the trash, and the returned images.
func startPopulated(t *testing.T, size int) (*harness.Cluster, []harness.Image) {
	c := harness.Start(t, size)
	x := c.Leader()

	c.Must(client.SetPolicy.Run(t.Context(), x.Control(), client.Policy{Pattern: "app", KeepLast: 17}))

	var pushed []harness.Image
	for i := range 5 {
		img := harness.NewImage("app", fmt.Sprint("release-", i), 100)
		c.Must(x.PushPatiently(img))
		pushed = append(pushed, img)
	}

	deletion := client.DeleteRequest{Repository: "app", Digest: string(pushed[0].Digest)}
	c.Must(client.DeleteImages.Run(t.Context(), x.Control(), deletion))

	hook := client.WebhookRequest{Name: "deploy", URL: new("http://127.0.0.1:9/"), Registry: new("registry.example")}
	c.Must(client.AddWebhook.Run(t.Context(), x.Control(), hook))

	c.Whole(pushed[1:]...)
	c.Quiesce()
	return c, pushed[1:]
}

// damagePolicy flips a bit in a node's state file, so that the policy from startPopulated keeps 1 tag instead of 17.
func damagePolicy(c *harness.Cluster, x *harness.Node) {
	c.Quiesce()
	statefile.Flip(c.T, x.StatePath(), "policies", "\x11", 0x10)
}

// divergeStoredState changes a stopped node's state together with its checksum, as a bug in a command would.
func divergeStoredState(c *harness.Cluster, x *harness.Node) {
	state, err := fsm.Open(fsm.Config{Path: x.StatePath()})
	c.Must(err)
	c.Must(state.PauseWebhooks())
	c.Must(state.Close())
}

// completeRepair waits until a node asks to be started again, and starts it as `pier serve` would.
func completeRepair(c *harness.Cluster, x *harness.Node) {
	c.T.Helper()
	c.Eventually("the node has an intact copy of the state", x.Ended)

	x.Start()
	c.WaitReady()
	waitForAgreement(c, x)
}

func waitForAgreement(c *harness.Cluster, x *harness.Node) {
	c.T.Helper()

	now := time.Now()
	c.Eventually("a majority agrees with "+x.Name, func() bool { return x.Cluster().StateAgreed().After(now) })
}

func wantErrorWith(t *testing.T, action string, err error, text string) {
	t.Helper()
	if err == nil || !strings.Contains(err.Error(), text) {
		t.Errorf("%s: got %v, want an error with %q", action, err, text)
	}
}

// wantStateFinding fails the test unless the doctor's check of a node's state has the given level.
func wantStateFinding(c *harness.Cluster, x *harness.Node, level string) {
	c.T.Helper()

	found := doctorWarningsAndProblems(c, x)
	matches := func(f client.Finding) bool { return f.Node == x.Name && f.Check == "state" && f.Level == level }
	if !slices.ContainsFunc(found, matches) {
		c.T.Errorf("the doctor has no %s about the state of %s: %+v", level, x.Name, found)
	}
}

func wantStatusProblem(c *harness.Cluster, x *harness.Node, text string) {
	c.T.Helper()

	status, err := client.GetStatus.Do(c.T.Context(), x.Control(), client.None{})
	c.Must(err)
	if status.Healthy || !strings.Contains(fmt.Sprint(status.Problems), text) {
		c.T.Errorf("the status has the problems %q, want %q", status.Problems, text)
	}
}

// damageReports returns how often a node has logged damage to its state.
func damageReports(x *harness.Node) int {
	return x.Logged(logStateDamaged) + x.Logged(logManifestDamaged)
}

// flipCount returns the number of random bit flips that a test tries.
func flipCount() int {
	if tier.IsLong() {
		return 200
	}
	return tier.Pick(3, 20)
}

func TestClusterRepairsEveryFlippedBit(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c, pushed := startPopulated(t, 3)
		random := rand.New(rand.NewPCG(1, 26))

		for range flipCount() {
			x := c.Nodes[random.IntN(len(c.Nodes))]
			before := damageReports(x)

			x.Stop()
			place := statefile.FlipRandom(t, x.StatePath(), random)
			x.Start()

			c.Eventually("the node notices "+place, func() bool { return damageReports(x) > before })
			c.WaitReady()
			c.Eventually("the node repairs "+place, func() bool { return x.State().Check() == nil })
			waitForAgreement(c, x)
		}

		c.Whole(pushed...)
	})
}

func TestSingleNodeNoticesEveryFlippedBit(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		c, _ := startPopulated(t, 1)
		random := rand.New(rand.NewPCG(2, 26))

		x := c.Nodes[0]
		x.Stop()
		intact := x.SaveDisk()

		for range flipCount() {
			before := damageReports(x)
			place := statefile.FlipRandom(t, x.StatePath(), random)

			// The start may fail if the flipped bit hit the node's log position or member list. The error must then name the
			// damage.
			if err := x.TryStart(); err != nil {
				t.Logf("the node refuses to start after %s", place)
				wantErrorWith(t, "start after "+place, err, "is damaged")
			}
			c.Eventually("the node notices "+place, func() bool { return damageReports(x) > before })

			x.Stop()
			x.RestoreDisk(intact)
		}

		x.Start()
		c.WaitReady()
	})
}

// Every operation that could spread or hide damage to the state must detect it first, however recent it is.
func TestLeaderWithDamagedStateRefusesMaintenance(t *testing.T) {
	tier.Full(t)

	actions := map[string]func(*harness.Cluster, *harness.Node) error{
		"retention": func(c *harness.Cluster, x *harness.Node) error {
			return client.RunPolicies.Run(c.T.Context(), x.Control(), client.PolicyRunRequest{})
		},
		"backup": func(c *harness.Cluster, x *harness.Node) error {
			return x.Control().ReadState(c.T.Context(), io.Discard)
		},
		"compaction": func(c *harness.Cluster, x *harness.Node) error { return x.State().CompactOnline(c.T.Context()) },
		"removal of blobs": func(c *harness.Cluster, x *harness.Node) error {
			// The last byte of a blob's key changes, so the state no longer lists the blob.
			before := x.Files()
			key, err := hex.DecodeString(slices.Collect(maps.Keys(before))[0].Encoded())
			c.Must(err)
			statefile.Flip(c.T, x.StatePath(), "blobs", string(key), 1)

			_, err = x.Blobs().Collect(c.T.Context())
			if !maps.Equal(x.Files(), before) {
				c.T.Error("the node removed a blob although its state is damaged")
			}
			return err
		},
		"garbage collection": func(c *harness.Cluster, x *harness.Node) error {
			return client.Collect.Run(c.T.Context(), x.Control(), client.CollectRequest{})
		},
	}

	for name, action := range actions {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				c, pushed := startPopulated(t, 3)
				leader, other := c.Leader(), c.Follower()

				damagePolicy(c, leader)
				wantErrorWith(t, name, action(c, leader), "state is damaged")
				wantErrorWith(t, "pull", leader.PullDigests(pushed[0]), "state is damaged")

				later := harness.NewImage("app", "later", 100)
				c.Must(other.PushPatiently(later))

				completeRepair(c, leader)
				c.Whole(append(pushed, later)...)
				wantStateFinding(c, leader, client.LevelWarning)
			})
		})
	}
}

func TestScrubFindsDamagedStateOnAFullDisk(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		c, pushed := startPopulated(t, 3)
		x := c.Follower()

		damagePolicy(c, x)
		x.Disk.Fill(0)
		c.Must(client.StartScrub.Run(t.Context(), c.Leader().Control(), client.ScrubRequest{}))
		completeRepair(c, x)

		if _, err := os.Stat(x.StatePath() + boltfile.DamagedSuffix); err == nil {
			t.Error("the damaged file was kept although the disk is full")
		}
		c.Whole(pushed...)
	})
}

// Nodes compare their states at the same log index. They must detect the leader's differing state even while pushes
// keep them at different indexes.
func TestDivergedLeaderIsDetectedAndRepairedDuringPushes(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		c, pushed := startPopulated(t, 3)
		leader, other := c.Leader(), c.Follower()

		c.Quiesce()
		c.Must(leader.State().PauseWebhooks())

		c.Eventually("the leader notices that its state differs", func() bool {
			c.Must(other.PushPatiently(harness.NewImage("busy", "latest", 10)))
			return leader.Logged(logStateDamaged) > 0
		})

		completeRepair(c, leader)
		c.Whole(pushed...)

		for _, x := range c.Others(leader) {
			if damageReports(x) > 0 {
				t.Errorf("the intact node %s has reported damage, want only the diverged leader to report it", x.Name)
			}
		}
	})
}

func TestNothingIsOverwrittenWithoutAMajority(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		c, pushed := startPopulated(t, 3)
		intact, differing, absent := c.Nodes[0], c.Nodes[1], c.Nodes[2]

		// An unreachable node doesn't count as disagreeing about the state.
		absent.Stop()
		waitForAgreement(c, intact)

		differing.Stop()
		divergeStoredState(c, differing)
		differing.Start()
		c.WaitReady()
		time.Sleep(time.Minute)

		for _, x := range []*harness.Node{intact, differing} {
			const reason = "no majority agrees"
			wantStatusProblem(c, x, reason)
			wantStateFinding(c, x, client.LevelProblem)

			_, err := x.Blobs().Collect(t.Context())
			wantErrorWith(t, "remove blobs", err, reason)
			wantErrorWith(t, "back up", x.Control().ReadState(t.Context(), io.Discard), reason)
			wantErrorWith(t, "retention", client.RunPolicies.Run(t.Context(), x.Control(), client.PolicyRunRequest{}), reason)

			c.Must(x.Pull(pushed[0]))
		}

		// The diverged node must still report that no majority agrees with its state after it restarts, even while the intact
		// node is down.
		intact.Stop()
		differing.Stop()
		differing.Start()
		time.Sleep(time.Minute)
		wantErrorWith(t, "after a restart", differing.State().WaitChecked(t.Context()), "no majority agrees")
		intact.Start()

		// Start the third voter. It forms a majority with the intact node, so the diverged node gets repaired.
		absent.Start()
		completeRepair(c, differing)
		waitForAgreement(c, intact)
		c.Must(intact.State().WaitChecked(t.Context()))
	})
}

// A diverged state is replaced only by one that a majority agrees on. With the third node down, the leader still has a
// Raft quorum, so only the comparison of checksums stops it from sending its unconfirmed state.
func TestStateThatDiffersIsReplacedOnlyByAMajority(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c, _ := startPopulated(t, 3)
		followers := c.Others(c.Leader())
		differing, witness := followers[0], followers[1]

		c.Must(differing.State().PauseWebhooks())
		c.Must(c.Leader().Push(harness.NewImage("app", "later", 100)))
		for deadline := time.Now().Add(time.Minute); differing.State().Damage() == nil; time.Sleep(time.Millisecond) {
			if time.Now().After(deadline) {
				t.Fatal("the diverged node didn't mark its state as damaged within a minute")
			}
		}

		witness.Kill()
		time.Sleep(time.Minute)
		if differing.Ended() {
			t.Fatal("the outvoted node has taken the state of a single peer, want it to wait for a majority")
		}

		wantStatusProblem(c, c.Leader(), differing.Name+" has a damaged state")
		wantProbe(c, differing, "/readyz", http.StatusServiceUnavailable)
		wantProbe(c, differing, "/readyz?for=restart", http.StatusServiceUnavailable)

		witness.Start()
		completeRepair(c, differing)
	})
}

func TestDisputeEndsWhenOneSideFindsItsDamage(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		c, _ := startPopulated(t, 3)
		intact, damaged, absent := c.Nodes[0], c.Nodes[1], c.Nodes[2]
		absent.Stop()

		// The push rewrites the damaged policy, which makes the stored checksums differ.
		damagePolicy(c, damaged)
		c.Must(intact.PushPatiently(harness.NewImage("app", "later", 100)))

		c.Eventually("the damaged node checks its file", func() bool { return damaged.State().Damage() != nil })
		time.Sleep(time.Minute)
		c.Must(intact.State().WaitChecked(t.Context()))

		absent.Start()
		completeRepair(c, damaged)
	})
}

func TestDamagedListOfMembersExpelsNobody(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		c, pushed := startPopulated(t, 3)
		leader, victim := c.Leader(), c.Follower()

		statefile.Flip(t, leader.StatePath(), "meta", victim.ID(), 1)
		time.Sleep(time.Minute)
		c.Must(victim.Cluster().MembershipError())

		if nodes, err := victim.State().Nodes(); err != nil || len(nodes) != 3 {
			t.Errorf("the state has the nodes %v (%v), want all three", nodes, err)
		}

		wantErrorWith(t, "check", leader.State().Verify(t.Context()), "is damaged")
		completeRepair(c, leader)
		c.Whole(pushed...)
	})
}

// A former leader gets a repaired state that is ahead of its Raft log, whose last entries were never committed. It has
// lost no committed entry, so it must drop those entries and vote again, even while another voter is down.
func TestRepairedNodeDropsItsUncommittedEntries(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		c, pushed := startPopulated(t, 5)
		leader := c.Leader()
		others := c.Others(leader)

		for _, x := range others {
			x.Kill()
		}

		command, err := fsm.Encode(fsm.CommandID{}, fsm.SetSetting{Key: "never", Value: "committed"})
		c.Must(err)

		var proposals sync.WaitGroup
		for range 50 {
			proposals.Go(func() { _, _, _ = leader.Cluster().Append(t.Context(), command) })
		}
		proposals.Wait()

		leader.Kill()
		damagePolicy(c, leader)

		for _, x := range others[1:] {
			x.Start()
		}
		c.WaitReady()

		// Simulate a start that crashed right after it had replaced the state file.
		snapshot, err := c.Leader().State().OpenSnapshot()
		c.Must(err)
		c.Must(fsm.StageRepair(leader.StatePath(), snapshot))
		c.Must(snapshot.Close())
		_, err = fsm.InstallRepair(leader.StatePath(), false)
		c.Must(err)

		leader.Start()
		c.WaitReady()
		c.Eventually("the repaired node votes", leader.Cluster().Voting)
		c.Whole(pushed...)
	})
}

func TestSingleNodeWithDamagedStateServesPullsByDigest(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		c, pushed := startPopulated(t, 1)
		x := c.Nodes[0]

		// Flip a bit in a tag's key. This breaks the key order, so bbolt can't even open the state file for writing.
		statefile.Flip(t, x.StatePath(), "tags", "release-1", 0x08)
		c.Within(time.Hour, "the hourly check finds the damage", func() bool { return x.State().Damage() != nil })

		checkService := func() {
			c.Must(x.PullDigests(pushed[0]))
			wantErrorWith(t, "pull by tag", x.Pull(pushed[3]), "damaged-state.md")
			wantErrorWith(t, "push", x.Push(pushed[3]), "damaged-state.md")
			wantStateFinding(c, x, client.LevelProblem)
			wantStatusProblem(c, x, "has a damaged state")

			metrics, _, err := x.Want(http.StatusOK, http.MethodGet, "/metrics", nil)
			c.Must(err)
			if !strings.Contains(string(metrics), "\npier_state_damaged 1") {
				t.Error("/metrics of the damaged node lacks the expected line pier_state_damaged 1")
			}
		}
		checkService()

		x.Stop()
		x.Start()
		checkService()

		// The log of a small registry is still complete, so a recovery can rebuild the state.
		x.Stop()
		recoverNode(c, x)
		x.Start()
		c.WaitReady()
		c.Whole(pushed...)
	})
}

func TestManifestInTheTrashIsRepaired(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c, img := harness.StartWithImage(t, 2)
		x := c.Nodes[0]
		c.Must(client.DeleteRepository.Run(t.Context(), x.Control(), client.RepositoryName{Repository: img.Repo}))

		x.DamageManifest(img)
		wantErrorWith(t, "check", x.State().Check(), "is damaged")

		c.Must(client.StartScrub.Run(t.Context(), x.Control(), client.ScrubRequest{}))
		c.Eventually("the manifest is intact", func() bool { return x.State().Check() == nil })
	})
}

// A state of level 2 has no checksum, so Verify must check its records against each other. The recorded backup was
// made after a bit of the tag "release" had flipped in the node's state file.
func TestVerifyChecksABackupWithoutAChecksum(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := harness.Start(t, 1)
		dir := unzip(t, "testdata/level-2-damaged-tag.zip")
		saved := openBackupTarget(c, filepath.Join(dir, "backup"), backup.Options{})

		result, err := saved.Verify(t.Context())
		c.Must(err)
		if !strings.Contains(fmt.Sprint(result.Faults), "table tags") {
			t.Errorf("Verify found the faults %q, want one about the damaged tags table", result.Faults)
		}
	})
}

package promises

import (
	"bytes"
	"errors"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/hashicorp/raft"
	bolt "go.etcd.io/bbolt"

	"pier/api/client"
	"pier/cluster"
	"pier/cmd/pier/config"
	"pier/cmd/pier/node"
	"pier/cmd/pier/repair"
	"pier/fsm"
	"pier/internal/oci"
	"pier/test/kit/bubble"
	"pier/test/kit/harness"
	"pier/test/kit/tier"
)

// recoverNode does what `pier cluster recover` does with a node that doesn't run.
func recoverNode(c *harness.Cluster, x *harness.Node) {
	c.T.Helper()
	_, err := repair.Recover(x.Dir, repair.Accept{})
	c.Must(err)
}

// Most nodes are lost for good. A survivor goes on as a new cluster, another one joins it without copying its layers,
// and new nodes replace the lost ones. The lost nodes come back by mistake, and can't do harm.
func TestSurvivorRecoversClusterAfterMajorityIsLost(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		c := harness.Start(t, 5)
		img := harness.NewImage("team/app", "1", 100_000, 2000)
		c.Must(c.Nodes[0].Push(img))
		c.Whole(img)
		var all sync.WaitGroup
		for _, x := range c.Nodes {
			all.Go(x.Kill)
		}
		all.Wait()
		first, second := c.Nodes[0], c.Nodes[1]
		before, err := repair.Examine(first.Dir, repair.Accept{})
		c.Must(err)
		if before.Tags != 1 {
			t.Errorf("Examine = %+v, want one tag", before)
		}
		recoverNode(c, first)
		c.Must(repair.Rejoin(second.Dir))
		first.Start()
		c.WaitReady()
		c.Must(first.Pull(img))
		status, err := first.Cluster().Status(t.Context())
		c.Must(err)
		if got := status.Nodes[0].Cluster; got != first.Cluster().Advertised() {
			t.Errorf("address of the recovered node in the status = %s, want its advertised address", got)
		}
		second.Start()
		c.WaitReady()
		after := harness.NewImage("team/app", "2", 3000)
		c.Must(second.PushPatiently(after))
		c.Whole(img, after)
		metrics, _, err := second.Want(http.StatusOK, "GET", "/metrics", nil)
		c.Must(err)
		if got := regexp.MustCompile(`(?m)^pier_replication_fetched_bytes_total (\S+)$`).FindSubmatch(metrics); got == nil ||
			len(got[1]) > 4 {
			t.Errorf("bytes fetched by the rejoined node = %q, want under 10,000 because it kept its layers", got)
		}

		lost := c.Nodes[2:]
		for _, x := range lost { // The lost nodes form a majority of the old cluster.
			x.Start()
		}
		c.Eventually("the lost nodes have a leader", func() bool {
			for _, x := range lost {
				if x.Cluster().Role() == "leader" {
					return true
				}
			}
			return false
		})
		last := harness.NewImage("team/app", "3", 3000)
		c.Must(first.PushPatiently(last))
		c.Must(second.Pull(last))
		for _, x := range lost {
			x.Stop()
			x.Wipe()
			x.Start()
		}
		c.WaitReady()
		c.Whole(img, after, last)
	})
}

// A node that was recovered while its cluster is still running would form a second cluster, so it refuses to start. If
// several recovered nodes start at once, only one keeps running.
func TestRecoveredNodeRefusesToFormASecondCluster(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		c, img := harness.StartWithImage(t, 3)
		early := c.Nodes[0]
		early.Kill()
		recoverNode(c, early)
		c.Leader()
		early.Start()
		c.Eventually("the recovered node exits", early.Ended)
		c.Must(repair.Rejoin(early.Dir))
		early.Start()
		c.WaitReady()

		for _, x := range c.Nodes {
			x.Kill()
		}
		for _, x := range c.Nodes {
			recoverNode(c, x)
		}
		for _, x := range c.Nodes {
			x.Start()
		}
		c.Eventually("all but one of the recovered nodes exit", func() bool { return len(exitedNodes(c)) == 2 })
		for _, x := range exitedNodes(c) {
			c.Must(repair.Rejoin(x.Dir))
			x.Start()
		}
		c.WaitReady()
		c.Whole(img)
	})
}

// The operator recovers one node, and later recovers another one instead. When the first node starts again, it must
// exit rather than run as a second cluster.
func TestEarlierRecoveredNodeYieldsToTheLaterOne(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		c, img := harness.StartWithImage(t, 3)
		for _, x := range c.Nodes {
			x.Kill()
		}

		first, second := c.Nodes[0], c.Nodes[1]
		for _, x := range []*harness.Node{first, second} {
			recoverNode(c, x)
			x.Start()
			c.WaitReady()
			x.Stop()
		}

		second.Start()
		c.WaitReady()
		first.Start()
		c.Eventually("the node that was recovered first exits", first.Ended)

		c.Must(repair.Rejoin(first.Dir))
		first.Start()
		c.WaitReady()
		c.Whole(img)

		second.Stop()
		second.Start() // The recovered node must also restart now that its cluster has grown.
		c.WaitReady()
	})
}

// The operator recovers one node while the majority is only temporarily down. When the majority returns, two clusters
// run, and `pier doctor` must report that on every node.
func TestDoctorFindsASecondCluster(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		c := harness.Start(t, 3)
		for _, x := range c.Nodes {
			x.Kill()
		}
		recoverNode(c, c.Nodes[0])
		for _, x := range c.Nodes {
			x.Start()
			if x != c.Nodes[1] { // The second node can't become ready until the third gives it a majority.
				c.WaitReady()
			}
		}
		for _, x := range c.Nodes {
			wantOtherClusterFinding(c, x)
		}
	})
}

func wantOtherClusterFinding(c *harness.Cluster, x *harness.Node) {
	c.T.Helper()
	found, err := client.Diagnose.Do(c.T.Context(), x.Control(), client.None{})
	c.Must(err)
	if !slices.ContainsFunc(found, func(f client.Finding) bool { return f.Check == "other-cluster" }) {
		c.T.Errorf("the doctor on %s doesn't report the other cluster: %+v", x.Name, found)
	}
}

// `pier cluster recover` must fail on an empty replacement machine. Recovering the real survivor afterwards still
// works.
func TestRecoveryRefusesAnEmptyNode(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		c, img := harness.StartWithImage(t, 3)
		for _, x := range c.Nodes {
			x.Kill()
		}

		for _, x := range c.Nodes[1:] {
			x.Wipe()
			x.Start()
		}

		fresh := c.Nodes[1]
		fresh.Stop()
		if _, err := repair.Recover(fresh.Dir, repair.Accept{}); err == nil {
			t.Error("recovering a node without any state succeeded, want an error")
		}
		fresh.Start()

		recoverNode(c, c.Nodes[0])
		c.Nodes[0].Start()
		c.WaitReady()
		c.Whole(img)
	})
}

// A node that joined by invite has no --join flag, but remembers its peers' addresses. If it is recovered while those
// peers still run, it must exit rather than form a second cluster.
func TestRecoveredInvitedNodeRefusesToFormASecondCluster(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		c := harness.Start(t, 2)

		x := c.StartAlone()
		invite, err := client.CreateInvite.Do(t.Context(), c.Nodes[0].Control(), client.InviteRequest{})
		c.Must(err)
		c.Must(x.Join(client.JoinRequest{Token: invite.Token}))
		c.WaitReady()

		img := harness.NewImage("team/app", "1", 1000)
		c.Must(x.Push(img))

		x.Kill()
		recoverNode(c, x)
		c.Leader()
		x.Start()
		c.Eventually("the recovered node exits", x.Ended)

		for _, other := range c.Nodes[:2] {
			other.Stop()
		}

		cfg := config.Default() // A service manager restarts the recovered node while the cluster is down.
		cfg.DataDir, cfg.Listen, cfg.ClusterListen = x.Dir, "127.0.0.1:0", "127.0.0.1:0"
		n, err := node.New(t.Context(), cfg, node.Options{Network: c.Net.Of(x.Name)})
		if err == nil {
			n.Close()
		}
		if !errors.Is(err, node.ErrLeft) {
			t.Errorf("restarting the recovered node = %v, want ErrLeft", err)
		}

		for _, other := range c.Nodes[:2] {
			other.Start()
		}

		c.Must(repair.Rejoin(x.Dir))
		x.Start()
		c.WaitReady()
		c.Whole(img)
	})
}

// A recovered node doesn't mistake an empty replacement machine for another cluster, even if its secret differs.
func TestRecoveredNodeServesDespiteEmptyPeerWithAnotherSecret(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c, img := harness.StartWithImage(t, 2)
		for _, x := range c.Nodes {
			x.Kill()
		}
		first, fresh := c.Nodes[0], c.AddStranger()
		fresh.Start()
		recoverNode(c, first)
		first.Start()
		c.Eventually("the recovered node serves", func() bool { return first.Pull(img) == nil })
		wantOtherClusterFinding(c, first)
		wantOtherClusterFinding(c, fresh)
		fresh.Stop()
	})
}

// The only node of a registry loses nothing when its log is damaged.
func TestRecoveryFromADamagedLogKeepsImages(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c, img := harness.StartWithImage(t, 1)
		x := c.Nodes[0]
		x.Kill()
		c.Must(os.Truncate(filepath.Join(x.Dir, "raft.db"), 9000))
		before, err := repair.Examine(x.Dir, repair.Accept{})
		c.Must(err)
		if before.Tags != 1 {
			t.Errorf("Examine with a damaged log = %+v, want one tag", before)
		}
		recoverNode(c, x)
		x.Start()
		c.WaitReady()
		c.Whole(img)
	})
}

// The power fails right after a recovery, before the state file has been renamed. A new, empty cluster would have no
// users and be open to everyone, so the node waits until the recovery is repeated.
func TestRecoveryCanBeRepeatedAfterAPowerFailure(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c, img := harness.StartWithImage(t, 1)
		x := c.Nodes[0]
		x.Kill()
		c.Must(repair.Rejoin(x.Dir))
		recoverNode(c, x)
		c.Must(os.Rename(filepath.Join(x.Dir, "state.db"), filepath.Join(x.Dir, "state.former")))
		x.Start()
		c.Eventually("the node logs that it knows no cluster", func() bool { return x.Logged("knows no cluster") > 0 })
		x.Stop()
		recoverNode(c, x)
		x.Start()
		c.WaitReady()
		c.Whole(img)
	})
}

// Examining a stopped node changes nothing, so the node can return to its cluster. A deposed leader may have extra log
// entries, but its lower term shows that its state is older than that of the other nodes.
func TestExamineShowsOlderTermForDeposedLeader(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		c, img := harness.StartWithImage(t, 3)
		old := c.Leader()
		rest := c.Others(old)

		for _, x := range rest {
			x.Kill()
		}
		if old.Push(harness.NewImage("team/app", "lost", 1000)) == nil {
			t.Error("a push succeeded without a majority, want an error")
		}

		old.Kill()
		alone, err := repair.Examine(old.Dir, repair.Accept{})
		c.Must(err)

		for _, x := range rest {
			x.Start()
		}
		c.WaitReady()

		after := harness.NewImage("team/app", "2", 1000)
		c.Must(rest[0].PushPatiently(after))
		c.Whole(img, after)

		for _, x := range rest {
			x.Kill()
			if s, err := repair.Examine(x.Dir, repair.Accept{}); err != nil || s.Term <= alone.Term || s.Tags != 2 {
				t.Errorf("Examine(%s) = %+v, %v, want two tags and a later term than the deposed leader's %+v",
					x.Name, s, err, alone)
			}
			x.Start()
		}

		old.Start()
		c.WaitReady()
		c.Whole(img, after)
	})
}

// exitedNodes returns the nodes that don't run.
func exitedNodes(c *harness.Cluster) (out []*harness.Node) {
	for _, x := range c.Nodes {
		if x.Ended() {
			out = append(out, x)
		}
	}
	return out
}

// detachThenDie wraps a state machine so that Detach takes effect but returns errKilled, which simulates a crash in the
// middle of a recovery.
type detachThenDie struct{ *fsm.Machine }

var errKilled = errors.New("killed")

func (s detachThenDie) Detach(server raft.Server) (uint64, error) {
	_, err := s.Machine.Detach(server)
	return 0, errors.Join(errKilled, err)
}

// A recovery is interrupted. The node doesn't start half recovered: it would tell the others that they were removed.
func TestNodeDoesNotStartAfterAnInterruptedRecovery(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		c, img := harness.StartWithImage(t, 3)
		x := c.Follower()
		x.Kill()

		state, err := fsm.Open(fsm.Config{Path: filepath.Join(x.Dir, "state.db")})
		c.Must(err)
		if err := cluster.Recover(x.Dir, detachThenDie{state}); !errors.Is(err, errKilled) {
			t.Fatalf("interrupted Recover = %v, want errKilled", err)
		}
		c.Must(state.Close())

		cfg := config.Default()
		cfg.DataDir, cfg.Listen, cfg.ClusterListen = x.Dir, "127.0.0.1:0", "127.0.0.1:0"
		if _, err := node.New(t.Context(), cfg, node.Options{Network: c.Net.Of(x.Name)}); !errors.Is(err, node.ErrLeft) {
			t.Fatalf("starting a half-recovered node = %v, want ErrLeft", err)
		}

		// Reset the node so that it rejoins, as the error from the failed start advises.
		c.Must(repair.Rejoin(x.Dir))
		x.Start()
		c.WaitReady()
		c.Whole(img)
	})
}

// After a crash, the last push may exist only in the Raft log. Resetting the node must preserve that push, so that
// `pier cluster recover` brings it back.
func TestResetAfterACrashKeepsTheLastPush(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c, img := harness.StartWithImage(t, 1)
		x := c.Nodes[0]
		last := img
		last.Tag = "last"
		file, before := crashAfterPush(c, x, last)
		// Put the old state file back, as if the node had crashed before writing the push to it.
		c.Must(os.WriteFile(file, before, 0o600))
		c.Must(repair.Rejoin(x.Dir))
		recoverNode(c, x)
		x.Start()
		c.WaitReady()
		c.Must(x.Pull(last))
	})
}

// A node that was reset by mistake doesn't give its images up for those of another registry.
func TestResetNodeKeepsItsImages(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := harness.Start(t, 1)
		x := c.StartAlone()
		img := harness.NewImage("team/app", "1", 1000)
		c.Must(x.Push(img))

		x.Stop()
		c.Must(repair.Rejoin(x.Dir))
		x.Start()
		c.Eventually("the reset node logs that it knows no cluster", func() bool { return x.Logged("knows no cluster") > 0 })

		invite, err := client.CreateInvite.Do(t.Context(), c.Nodes[0].Control(), client.InviteRequest{})
		c.Must(err)
		if err := x.Join(client.JoinRequest{Token: invite.Token}); err == nil || !strings.Contains(err.Error(), "recover") {
			t.Fatalf("joining another registry from a reset node = %v, want a refusal that advises a recovery", err)
		}

		x.Stop()
		recoverNode(c, x)
		x.Start()
		c.WaitReady()
		c.Must(x.Pull(img))
	})
}

// With --discard, a reset node gives up its images and joins another registry.
func TestResetNodeJoinsAnotherRegistry(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := harness.Start(t, 1)
		x := c.StartAlone()
		c.Must(x.Push(harness.NewImage("team/app", "1", 1000)))
		x.Stop()
		c.Must(repair.Rejoin(x.Dir))
		x.Start()
		c.Eventually("the reset node logs that it knows no cluster", func() bool { return x.Logged("knows no cluster") > 0 })
		invite, err := client.CreateInvite.Do(t.Context(), c.Nodes[0].Control(), client.InviteRequest{})
		c.Must(err)
		c.Must(x.Join(client.JoinRequest{Token: invite.Token, Discard: true}))
		c.Eventually("the reset node is a member of a healthy cluster", func() bool {
			s, err := client.GetStatus.Do(t.Context(), c.Nodes[0].Control(), client.None{})
			return err == nil && len(s.Nodes) == 2 && s.Healthy
		})
	})
}

// A command in the log needs a manifest that is damaged in the state. A recovery leaves out this command, and keeps the
// pushes after it.
func TestRecoverySkipsCommandThatNeedsADamagedManifest(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c, img := harness.StartWithImage(t, 1)
		x := c.Nodes[0]
		_, err := client.DeleteImages.Do(t.Context(), x.Control(),
			client.DeleteRequest{Repository: img.Repo, Digest: string(img.Digest)})
		c.Must(err)

		x.Stop()
		state := filepath.Join(x.Dir, "state.db")
		before, err := os.ReadFile(state)
		c.Must(err)

		x.Start()
		c.WaitReady()
		withoutBody, err := fsm.Encode(fsm.CommandID{}, fsm.RestoreManifest{Repo: oci.Repo(img.Repo), Digest: img.Digest})
		c.Must(err)
		_, _, err = x.Cluster().Propose(t.Context(), withoutBody)
		c.Must(err)

		last := harness.NewImage("team/app", "last", 1000)
		c.Must(x.Push(last))

		x.Stop()
		c.Must(os.WriteFile(state, before, 0o600))

		db, err := bolt.Open(state, 0o600, nil)
		c.Must(err)
		c.Must(errors.Join(db.Update(func(tx *bolt.Tx) error {
			return tx.ForEach(func(_ []byte, b *bolt.Bucket) error {
				at := b.Cursor()
				for k, v := at.First(); k != nil; k, v = at.Next() {
					if bytes.Equal(v, img.Manifest) {
						return b.Put(bytes.Clone(k), bytes.ToUpper(v))
					}
				}
				return nil
			})
		}), db.Close()))

		s, err := repair.Recover(x.Dir, repair.Accept{})
		c.Must(err)
		if len(s.LeftOut) != 1 || !strings.Contains(s.LeftOut[0], string(img.Digest)) {
			t.Errorf("commands left out by the recovery = %q, want only the one for the damaged manifest", s.LeftOut)
		}

		x.Start()
		c.WaitReady()
		c.Whole(last)
	})
}

// A recovered node still has the secret and the addresses of its former cluster. `pier init --invite` must not mistake
// it for a member of that cluster.
func TestRecoveredNodeIsNoLongerAMemberOfItsFormerCluster(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := harness.Start(t, 1)
		invite, err := client.CreateInvite.Do(t.Context(), c.Nodes[0].Control(), client.InviteRequest{})
		c.Must(err)

		x := c.StartAlone()
		c.Must(x.Join(client.JoinRequest{Token: invite.Token}))
		c.WaitReady()
		x.Stop()

		cfg := cluster.JoinConfig{DataDir: x.Dir, Token: invite.Token}
		if joined, err := cluster.HasJoined(cfg); !joined {
			t.Fatalf("HasJoined for a member that joined with this invite = false, %v; want true", err)
		}

		recoverNode(c, x)

		if joined, err := cluster.HasJoined(cfg); joined || err != nil {
			t.Errorf("HasJoined after the recovery = %t, %v, want false", joined, err)
		}
	})
}

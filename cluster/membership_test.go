package cluster

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"

	"pier/cluster/gossip"
	"pier/cluster/health"
	"pier/cluster/raftnet"
	"pier/cluster/transport"
	"pier/internal/model"
	"pier/test/kit/bubble"
	"pier/test/kit/tier"
)

// startWriteLoad writes through the nodes until stop is called, with a pause after each write. Every failed write fails
// the test.
func startWriteLoad(t *testing.T, pause time.Duration, nodes ...*testNode) (stop func()) {
	t.Helper()

	quit := make(chan struct{})
	var writers sync.WaitGroup
	var count atomic.Int64
	for w, m := range nodes {
		c := m.cluster
		writers.Go(func() {
			for i := 0; ; i++ {
				ctx, cancel := context.WithTimeout(context.Background(), testTimeout)
				_, err := propose(ctx, c, command{Op: "put", Key: fmt.Sprintf("load-%d-%d", w, i), Value: "x"})
				cancel()
				if err != nil {
					t.Errorf("a background write through %s failed with %v, want all writes to succeed", m.name, err)
					return
				}

				count.Add(1)
				select {
				case <-quit:
					return
				case <-time.After(pause):
				}
			}
		})
	}

	stop = sync.OnceFunc(func() {
		close(quit)
		writers.Wait()
		if count.Load() == 0 {
			t.Error("the background writers completed no write, want at least one")
		}
	})
	t.Cleanup(stop)
	return stop
}

// joinByInvite makes a stopped node join the cluster, with an invite that the given member creates.
func (m *testNode) joinByInvite(by *testNode) error {
	m.t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), testTimeout)
	defer cancel()
	token, _, err := by.cluster.Invite(ctx, time.Minute, model.Inviter{})
	if err != nil {
		return err
	}
	return m.redeemInvite(token)
}

// redeemInvite redeems an invite token for a stopped node.
func (m *testNode) redeemInvite(token string) error {
	ctx, cancel := context.WithTimeout(context.Background(), testTimeout)
	defer cancel()
	_, err := Join(ctx, JoinConfig{
		DataDir: m.dir, Token: token, Advertise: m.address, Network: m.testCluster.net.Of(m.name),
	})
	if err = errors.Join(err, FinishJoin(m.dir, keepData)); err != nil {
		return err
	}
	m.state = newMapState()
	if m.secrets, err = transport.LoadSecrets(filepath.Join(m.dir, secretFile)); err != nil {
		return err
	}
	return nil
}

// keepData is a callback for FinishJoin that deletes nothing.
func keepData() error { return nil }

// countRoles counts the nodes in each role.
func countRoles(s health.Status) map[string]int {
	out := map[string]int{}
	for _, n := range s.Nodes {
		out[n.Role]++
	}
	return out
}

func TestJoiningByInviteUnderLoadFailsNoWrite(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		h := newTestCluster(t)
		nodes := h.startNodes(3)
		stop := startWriteLoad(t, 20*time.Millisecond, nodes...)

		for range 2 {
			m := h.newNode(nil)
			m.secrets = transport.Secrets{transport.NewSecret()}
			// Let the new node first form its own single-node cluster, whose data the join must discard.
			m.start()
			m.waitReady()
			m.mustPut("mine", "gone")
			m.stop()

			if err := m.joinByInvite(nodes[1]); err != nil {
				t.Fatal(err)
			}
			startAll(m)
			m.mustGet("mine", "")
			nodes = append(nodes, m)
		}

		stop()
		eventually(t, func() error {
			s := status(t, nodes[4])
			if r := countRoles(s); r["leader"] != 1 || r["voter"] != 4 || !s.Healthy {
				return fmt.Errorf("status = %+v, want a healthy cluster with a leader and 4 other voters", s)
			}
			return nil
		})

		waitLeader(t, nodes).kill()
		for i, m := range nodes {
			if m.cluster != nil {
				m.mustPut(fmt.Sprintf("after-%d", i), "x")
			}
		}
	})
}

func TestInvitesWorkOnce(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		h := newTestCluster(t)
		first := h.newNode(nil)
		startAll(first)
		ctx, cancel := context.WithTimeout(t.Context(), testTimeout)
		defer cancel()

		token, _, err := first.cluster.Invite(ctx, time.Minute, model.Inviter{})
		if err != nil {
			t.Fatal(err)
		}

		a, b := h.newNode(nil), h.newNode(nil)
		if err := a.redeemInvite(token); err != nil {
			t.Fatal(err)
		}
		startAll(a)

		if err := b.redeemInvite(token); !errors.Is(err, ErrTokenUsed) {
			t.Fatalf("second use of an invite = %v, want ErrTokenUsed", err)
		}

		stale, _, err := first.cluster.Invite(ctx, -time.Second, model.Inviter{})
		if err != nil {
			t.Fatal(err)
		}
		if err := b.redeemInvite(stale); !errors.Is(err, ErrTokenExpired) {
			t.Fatalf("use of an expired invite = %v, want ErrTokenExpired", err)
		}

		before := first.state.redeemAttempts()
		guess := newToken(
			[]string{first.address},
			transport.Fingerprint(h.secrets[0]),
			time.Now().Add(time.Minute),
		).String()
		if err := b.redeemInvite(guess); !errors.Is(err, ErrTokenUsed) {
			t.Fatalf("use of a guessed token = %v, want ErrTokenUsed", err)
		}
		if after := first.state.redeemAttempts(); after != before {
			t.Fatal("a guessed token caused a Raft log entry, want it refused without a proposal")
		}

		if err := b.redeemInvite("pier-nonsense"); !errors.Is(err, ErrTokenInvalid) {
			t.Fatalf("use of a malformed token = %v, want ErrTokenInvalid", err)
		}
		if _, err := os.Stat(filepath.Join(b.dir, secretFile)); !errors.Is(err, os.ErrNotExist) {
			t.Fatal("the node has a secret file although all its invites were refused, want none")
		}
	})
}

// An invited node that the others can't reach doesn't become a member. It joins once it starts with the right address.
func TestInvitedNodeIsRefusedUntilItsAddressIsCorrected(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		h := newTestCluster(t)
		first := h.newNode(nil)
		startAll(first)

		wrong := h.net.Address()
		guest := h.newNode(func(c *Config) { c.Advertise = wrong })
		if err := guest.joinByInvite(first); err != nil {
			t.Fatal(err)
		}
		guest.start()

		err := first.cluster.addOrMoveMember(t.Context(), guest.cluster.memberInfo())
		if !strings.Contains(fmt.Sprint(err), "a node advertises "+wrong) || len(first.cluster.Members()) != 1 {
			t.Errorf("adding a node with a wrong address = %v, members = %+v; want an error that names the "+
				"address, and 1 member", err, first.cluster.Members())
		}

		guest.stop()
		guest.cfg = nil
		startAll(guest)
	})
}

// A crash at any step of a join must leave the node with either all its old files or all its new ones, once FinishJoin
// has run at the next start.
func TestJoinIsAtomicAcrossCrashes(t *testing.T) {
	old := identity{ID: "old", Boot: boot{Epoch: 7, Nonce: "x"}, Phase: phaseMember}
	next := stagedJoin{
		Identity: identity{ID: "new", Peers: []string{"a:1"}},
		Secrets:  transport.Secrets{transport.NewSecret()},
	}

	steps := []func(dir string) error{
		func(string) error { return nil },
		func(dir string) error { return os.Remove(filepath.Join(dir, logFile)) },
		func(dir string) error { return writeIdentity(dir, next.Identity) },
		func(dir string) error { return transport.SaveSecrets(filepath.Join(dir, secretFile), next.Secrets) },
	}

	for crash := range len(steps) + 1 {
		dir := t.TempDir()
		err := errors.Join(
			writeIdentity(dir, old),
			os.WriteFile(filepath.Join(dir, logFile), []byte("old"), 0o600),
			transport.SaveSecrets(
				filepath.Join(dir, secretFile),
				transport.Secrets{transport.NewSecret()},
			),
			os.WriteFile(filepath.Join(dir, stagedFile+".next"), []byte("half"), 0o600),
		)

		want := old.ID
		if crash > 0 {
			err, want = errors.Join(err, stage(dir, next)), next.Identity.ID
		}
		for _, step := range steps[:crash] {
			err = errors.Join(err, step(dir))
		}
		if err = errors.Join(err, FinishJoin(dir, keepData)); err != nil {
			t.Fatal(err)
		}

		id, err := loadIdentity(dir)
		if err != nil || id.ID != want {
			t.Fatalf("node ID after a crash at step %d = %s, %v; want %s", crash, id.ID, err, want)
		}

		secrets, err := transport.LoadSecrets(filepath.Join(dir, secretFile))
		_, logErr := os.Stat(filepath.Join(dir, logFile))
		if fresh := err == nil && bytes.Equal(secrets[0], next.Secrets[0]); fresh != (want == "new") ||
			errors.Is(logErr, os.ErrNotExist) != fresh {
			t.Fatalf("crash at step %d: new secret: %t (%v), stat of the old log: %v; want the files of the %s node",
				crash, fresh, err, logErr, want)
		}
	}
}

// In a cluster of seven nodes, all must vote, so that the status reports a tolerance of three failures.
func TestThreeOfSevenNodesCanFail(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		nodes := newTestCluster(t).startNodes(7)
		eventually(t, func() error {
			if s := status(t, nodes[0]); s.CanFail != 3 {
				return fmt.Errorf("status = %+v, want CanFail 3", s)
			}
			return nil
		})
	})
}

// Without a majority a node can't change the membership, and says why.
func TestMembershipChangesNeedAMajority(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		h := newTestCluster(t)
		nodes := h.startNodes(3)
		last, gone := nodes[0], nodes[1].cluster.ID()
		nodes[1].kill()
		nodes[2].kill()

		ctx, cancel := context.WithTimeout(t.Context(), 3*testTimeout)
		defer cancel()
		_, _, invited := last.cluster.Invite(ctx, time.Hour, model.Inviter{})
		for what, err := range map[string]error{
			"invite": invited, "remove": last.cluster.Remove(ctx, gone, false), "by force": last.cluster.Remove(ctx, gone, true),
			"leave": last.cluster.Leave(ctx, false, func() {}),
		} {
			if !errors.Is(err, ErrNoQuorum) {
				t.Errorf("%s without a quorum: got %v, want ErrNoQuorum", what, err)
			}
		}
	})
}

func TestNodeComesBackAtAnotherAddress(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		h := newTestCluster(t)
		nodes := h.startNodes(3)

		moved := nodes[1]
		moved.stop()
		moved.address = h.net.Address()
		startAll(moved)
		moved.mustPut("a", "1")

		eventually(t, func() error {
			for _, m := range nodes {
				s, ok := m.cluster.raft.Server(moved.cluster.ID())
				if !ok || string(s.Address) != moved.address {
					return fmt.Errorf("%s still has the old address %s for the moved node", m.name, s.Address)
				}
			}
			return nil
		})
	})
}

// Two members stop, and one restarts at the other's former address, as DHCP can cause after a power cut. Both must be
// able to rejoin the cluster.
func TestMemberCanRestartAtAnotherMembersAddress(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		h := newTestCluster(t)
		nodes := h.startNodes(3)
		moved, late := nodes[0], nodes[1]
		moved.stop()
		late.stop()
		moved.address, late.address = late.address, h.net.Address()
		startAll(moved)
		eventually(t, func() error {
			if s, ok := nodes[2].cluster.raft.Server(moved.cluster.ID()); !ok || string(s.Address) != moved.address {
				return fmt.Errorf("the moved node's address is still %s", s.Address)
			}
			return nil
		})
		startAll(late)
		late.mustPut("a", "1")
	})
}

// Four nodes start in a network that is partitioned into two pairs. After the partition heals, gossip on every node
// must report all four as alive.
func TestGossipReconnectsAfterPartitionHeals(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		h := newTestCluster(t)
		nodes := h.startNodes(4)

		for _, m := range nodes {
			m.kill()
		}
		h.cut(nodes[:2], nodes[2:])
		for _, m := range nodes {
			m.start()
		}

		eventually(t, func() error {
			for _, m := range nodes {
				if m.cluster.gossip.Alone() {
					return fmt.Errorf("%s is alone", m.name)
				}
			}
			return nil
		})

		h.net.Heal()
		for _, m := range nodes {
			m.waitReady()
		}

		eventually(t, func() error {
			for _, m := range nodes {
				for _, o := range nodes {
					if hint, _ := m.cluster.gossip.Hint(o.cluster.ID()); hint.State != gossip.Alive {
						return fmt.Errorf("%s sees %s as %q, want alive", m.name, o.name, hint.State)
					}
				}
			}
			return nil
		})
	})
}

// Everything works without UDP between the nodes.
func TestUDPIsNotNeeded(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		h := newTestCluster(t)
		h.net.DropPackets(true)
		nodes := h.startNodes(3)

		nodes[0].mustPut("a", "1")
		nodes[1].mustGet("a", "1")
		eventually(t, func() error {
			if s := status(t, nodes[2]); !s.Healthy || len(s.Nodes) != 3 {
				return fmt.Errorf("status = %+v, want 3 healthy nodes", s)
			}
			return nil
		})

		waitLeader(t, nodes).kill()
		for _, m := range nodes {
			if m.cluster != nil {
				m.mustPut("by "+m.name, "x")
			}
		}
	})
}

func TestNonMembersAreRefused(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		h := newTestCluster(t)
		nodes := h.startNodes(3)
		stranger := h.newNode(func(c *Config) { c.Join = []string{nodes[0].address} })
		stranger.secrets = transport.Secrets{transport.NewSecret()}
		stranger.start()

		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if err := stranger.cluster.reader.readIndex(ctx); err == nil {
			t.Fatal("a read succeeded on a node with another secret, want an error")
		}
		if s := status(t, nodes[0]); len(s.Nodes) != 3 {
			t.Fatalf("status = %+v, want 3 nodes without the one that has another secret", s)
		}

		conn, err := h.net.Of("stranger").Dial(t.Context(), nodes[0].address)
		if err != nil {
			t.Fatal(err)
		}
		defer func() { _ = conn.Close() }()
		_, _ = conn.Write([]byte("GET / HTTP/1.1\r\n\r\n"))

		nodes[1].mustPut("a", "1")
	})
}

// Each of two removals is checked while the other node is still a member, and may rely on its vote and its replicas.
// The test bypasses the reservations, which an operator can cancel at any time.
func TestRemovalFailsIfTheMembersChangeAfterItsCheck(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		h := newTestCluster(t)
		nodes := h.startNodes(3)
		leader := waitLeader(t, nodes)

		// Hold back both changes until their checks have passed.
		release, err := leader.cluster.raft.HoldChanges(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		time.AfterFunc(raftnet.ChangeTimeout/2, release)

		var both sync.WaitGroup
		errs := make([]error, 2)
		for i, follower := range nodesExcept(nodes, leader) {
			request := removeRequest{ID: follower.cluster.ID()}
			both.Go(func() { errs[i] = leader.cluster.removeHere(t.Context(), request) })
		}
		both.Wait()

		if members := len(leader.cluster.raft.Servers()); members != 2 {
			t.Errorf("members after two concurrent removals = %d (errors: %v), want 2", members, errs)
		}
	})
}

// One of the remaining nodes may fail next, so a node doesn't leave just because each of its blobs has another replica.
func TestLeaveWaitsForAWriteQuorumOfReplicas(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		h := newTestCluster(t)
		nodes := h.startNodes(3)
		leader := waitLeader(t, nodes)
		leaver := nodesExcept(nodes, leader)[0]

		// A blob has a replica on the leader, and no other remaining node copies it.
		h.replicas.mu.Lock()
		h.replicas.only[leader.cluster.ID()] = []digest.Digest{"sha256:1"}
		h.replicas.mu.Unlock()

		ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
		defer cancel()

		err := leaver.cluster.Leave(ctx, false, func() {})
		if !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("Leave while a blob lacks its write quorum = %v, want it to wait until its context ends", err)
		}
	})
}

// A push can count a replica on a leaving node until that node stops confirming, so only a check after that is final.
func TestLeaveChecksAgainAfterItStopsConfirming(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		h := newTestCluster(t)
		nodes := h.startNodes(3)
		leaver := nodesExcept(nodes, waitLeader(t, nodes))[0]

		h.replicas.mu.Lock()
		h.replicas.late = 2
		h.replicas.mu.Unlock()

		if err := leaver.cluster.Leave(t.Context(), false, func() {}); err != nil {
			t.Fatal(err)
		}

		h.replicas.mu.Lock()
		defer h.replicas.mu.Unlock()

		if !h.replicas.leaving || len(h.replicas.only) > 0 {
			t.Errorf("the node left with %d blobs short of replicas, and had stopped confirming: %t; want 0 and true",
				len(h.replicas.only), h.replicas.leaving)
		}
	})
}

// Until a node has applied its drain mark, other nodes may release their replicas in its favor.
func TestRemovalWaitsUntilItsNodeKnowsOfIt(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		nodes := newTestCluster(t).newNodes(3)
		departing := nodes[2]
		departing.editConfig(nonVoter)
		startAll(nodes...)
		leader := waitLeader(t, nodes)

		release := departing.hangLog()
		defer release()

		done := make(chan error, 1)
		go func() { done <- leader.cluster.Remove(t.Context(), departing.cluster.ID(), false) }()

		time.Sleep(applyTimeout / 2)
		if _, isMember := leader.cluster.raft.Server(departing.cluster.ID()); !isMember {
			t.Error("the node was removed before it could apply its drain mark, want the removal to wait")
		}

		if err := <-done; err != nil {
			t.Errorf("removing a node that never applies its drain mark = %v, want success in the end", err)
		}
	})
}

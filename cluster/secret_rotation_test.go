package cluster

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"pier/cluster/gossip"
	"pier/cluster/rotation"
	"pier/cluster/transport"
	"pier/test/kit/bubble"
	"pier/test/kit/tier"
	"pier/test/kit/wait"
)

// startConnected starts n nodes, and waits until they all reach each other, which a secret rotation requires.
func (h *testCluster) startConnected(n int) []*testNode {
	h.t.Helper()
	out := h.startNodes(n)
	h.waitConnected(out)
	return out
}

// waitConnected waits until all members answer each other. A rotation can't begin before.
func (h *testCluster) waitConnected(nodes []*testNode) {
	h.t.Helper()
	eventually(h.t, func() error {
		for _, m := range nodes {
			s, err := m.cluster.rotator.Status(h.t.Context())
			if err != nil {
				return err
			}
			for _, other := range s.Nodes {
				if !other.Done {
					return fmt.Errorf("%s isn't ready for a rotation: %s", other.Name, other.Fault)
				}
			}
		}
		return nil
	})
}

func (m *testNode) rotate(keep time.Duration) error {
	ctx, cancel := context.WithTimeout(context.Background(), testTimeout)
	defer cancel()
	return m.cluster.rotator.Rotate(ctx, keep)
}

// waitStep waits until all running nodes have finished the given step of a secret rotation, and returns the rotation's
// state.
func waitStep(t testing.TB, step string, nodes ...*testNode) rotation.State {
	t.Helper()

	var r rotation.State
	limit := testTimeout
	if step == rotation.StepDone {
		limit += secretGrace
	}

	wait.Until(t, limit, "the step "+step, func() error {
		for _, m := range nodes {
			if m.cluster == nil {
				continue
			}

			var err error
			own := m.cluster.ownReport()
			if r, _, err = m.cluster.rotator.State(); err != nil || r.Step != step || !r.SatisfiedBy(own.Secrets) {
				return fmt.Errorf("%s is at the step %q, want %s finished (error: %v, report: %+v)", m.name, r.Step, step, err, own)
			}
		}
		return nil
	})

	return r
}

// skipGrace makes the old secret expire almost one grace period sooner, because idle minutes cost much CPU time.
func (h *testCluster) skipGrace(nodes []*testNode) {
	h.t.Helper()

	waitStep(h.t, rotation.StepKeep, nodes...)
	eventually(h.t, func() error {
		c := waitLeader(h.t, nodes).cluster
		state, generation, err := c.rotator.State()
		if err != nil {
			return err
		}

		state.Secrets = slices.Clone(state.Secrets)
		for i := 1; i < len(state.Secrets); i++ {
			state.Secrets[i].Until -= (secretGrace - 10*time.Second).Milliseconds()
		}
		return c.records.PutRotation(h.t.Context(), state, generation)
	})
}

// checkSecretReplaced checks that all nodes have and use the new secret only, and that the old one gives no access.
func (h *testCluster) checkSecretReplaced(nodes []*testNode, before []byte) {
	h.t.Helper()

	r := waitStep(h.t, rotation.StepDone, nodes...)
	if len(r.Secrets) != 1 || r.Secrets[0].Fingerprint == transport.Fingerprint(before) ||
		!slices.Contains(r.Dropped, transport.Fingerprint(before)) {
		h.t.Fatalf("the rotation ended with %+v, want one new secret and the old one dropped", r)
	}

	stranger, err := transport.New(
		transport.Config{
			ID:      nodes[0].cluster.ID(),
			Listen:  "127.0.0.1:0",
			Secrets: transport.Secrets{before},
			Network: h.net.Of("stranger"),
		},
	)
	if err != nil {
		h.t.Fatal(err)
	}
	defer stranger.Close()

	for _, m := range nodes {
		stored, err := transport.LoadSecrets(m.secretFile(m.config()))
		if err != nil || len(stored) != 1 || transport.Fingerprint(stored[0]) != r.Secrets[0].Fingerprint {
			h.t.Errorf("secret file of %s = %v, %v; want only the new secret", m.name, stored.Fingerprints(), err)
		}
		if n := m.cluster.port.ConnectionsUsing(transport.Fingerprint(before)); n != 0 {
			h.t.Errorf("%s has %d connections that use the old secret, want 0", m.name, n)
		}
		if keys := m.cluster.gossip.Keys(); len(keys) != 1 || !bytes.Equal(keys[0], stored.GossipKeys()[0]) {
			h.t.Errorf("%s: gossip has %d keys, want only the new one", m.name, len(keys))
		}

		if c, err := stranger.Dial(h.t.Context(), transport.ProtoPeer, "", m.address); !errors.Is(
			err,
			transport.ErrOtherSecret,
		) {
			h.t.Errorf("dialing %s with the old secret = %v, %v; want ErrOtherSecret", m.name, c, err)
		}
		if _, err := transport.DialJoin(h.t.Context(), h.net.Of("stranger"), m.address,
			transport.Fingerprint(before)); err == nil {
			h.t.Errorf("DialJoin to %s with the old secret's fingerprint succeeded, want an error", m.name)
		}
	}

	h.waitConnected(nodes)
	eventually(h.t, func() error {
		for _, m := range nodes {
			if s := status(h.t, m); !s.Healthy || len(s.Nodes) != len(nodes) {
				return fmt.Errorf("status on %s = %+v, want all nodes healthy", m.name, s)
			}
		}
		return nil
	})
}

func TestSecretRotationUnderLoadFailsNoWrite(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		h := newTestCluster(t)
		nodes := h.startConnected(3)

		// The full test tier rotates the secret a second time, starting from another node.
		for _, by := range []int{0, 2} {
			before := nodes[0].cluster.rotator.Secrets()[0]
			stop := startWriteLoad(t, 20*time.Millisecond, nodes...)
			if err := nodes[by].rotate(0); err != nil {
				t.Fatal(err)
			}

			kept := waitStep(t, rotation.StepKeep, nodes...)
			time.Sleep(time.Second)
			// Pause the writes for the old secret's grace period, during which the rotation does nothing.
			stop()

			time.Sleep(time.Until(time.UnixMilli(kept.Secrets[1].Until)) - time.Second)
			stop = startWriteLoad(t, 20*time.Millisecond, nodes...)
			h.checkSecretReplaced(nodes, before)
			stop()
		}

		for _, m := range nodes {
			m.stop()
		}
		startAll(nodes...)
		nodes[1].mustPut("after", "all")
	})
}

// The old secret is accepted until it expires or is dropped, also during another rotation.
func TestOldSecretsAreKept(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		h := newTestCluster(t)
		nodes := h.startConnected(3)
		ctx := t.Context()

		if err := nodes[0].cluster.rotator.Drop(ctx); !errors.Is(err, rotation.ErrSecretAlone) {
			t.Fatalf("Drop with only one secret = %v, want ErrSecretAlone", err)
		}

		if err := nodes[0].rotate(time.Hour); err != nil {
			t.Fatal(err)
		}
		first := waitStep(t, rotation.StepKeep, nodes...)
		if left := time.Until(time.UnixMilli(first.Secrets[1].Until)); left < 59*time.Minute || left > time.Hour {
			t.Errorf("the old secret expires in %s, want about an hour", left)
		}

		eventually(t, func() error { // connections move to the new secret long before the old one expires
			for _, m := range nodes {
				if n := m.cluster.port.ConnectionsUsing(transport.Fingerprint(h.secrets[0])); n > 0 {
					return fmt.Errorf("%s: %d connections are still under the old secret", m.name, n)
				}
			}
			return nil
		})

		for _, m := range nodes {
			if got := m.cluster.rotator.Secrets(); len(got) != 2 || !bytes.Equal(got[1], h.secrets[0]) {
				t.Errorf("%s accepts %v, want the new and the old secret", m.name, got.Fingerprints())
			}
			if s, err := m.cluster.rotator.Status(ctx); err != nil || s.Step != rotation.StepKeep || len(s.Nodes) != 3 ||
				!s.Nodes[2].Done {
				t.Errorf("rotation status = %+v, %v; want the keep step finished on 3 nodes", s, err)
			}
		}

		if err := nodes[1].rotate(time.Hour); err != nil {
			t.Fatal(err)
		}
		eventually(t, func() error {
			if r := waitStep(t, rotation.StepKeep, nodes...); len(r.Secrets) != 3 {
				return fmt.Errorf("rotation = %+v, want 3 secrets", r)
			}
			return nil
		})

		said := h.pingWithOldKey(nodes[0])
		if err := said(); err != nil {
			t.Errorf("ping with the old key before it is dropped = %v, want success", err)
		}

		if err := nodes[2].cluster.rotator.Drop(ctx); err != nil {
			t.Fatal(err)
		}
		h.checkSecretReplaced(nodes, h.secrets[0])
		if err := said(); err == nil {
			t.Error("a ping with the old key succeeded after the key was dropped, want an error")
		}
	})
}

// pingWithOldKey returns a function that pings a node by UDP under the first secret's key. It accepts an answer under
// any secret in use.
func (h *testCluster) pingWithOldKey(to *testNode) func() error {
	h.t.Helper()

	p, err := transport.New(
		transport.Config{ID: "whisperer", Listen: "127.0.0.1:0", Secrets: h.secrets, Network: h.net.Of("stranger")},
	)
	if err != nil {
		h.t.Fatal(err)
	}
	h.t.Cleanup(p.Close)

	keys := append(h.secrets.GossipKeys(), to.cluster.rotator.Secrets().GossipKeys()...)
	g, err := gossip.New(
		gossip.Config{ID: "whisperer", Port: p, Advertise: p.Addr(), Keys: keys, Logger: slog.New(slog.DiscardHandler)},
	)
	if err != nil {
		h.t.Fatal(err)
	}
	h.t.Cleanup(g.Kill)

	address, err := net.ResolveUDPAddr("udp", to.address)
	if err != nil {
		h.t.Fatal(err)
	}
	id := to.cluster.ID()
	return func() error { return g.Ping(id, address) }
}

// Each step of a secret rotation waits for an absent member, and continues when the member is back.
func TestRotationWaitsForAbsentMember(t *testing.T) {
	tier.Full(t)

	t.Parallel()

	for i, step := range []string{rotation.StepRoll, rotation.StepKeep} {
		bubble.Run(t, step, func(t *testing.T) {
			h := newTestCluster(t)
			nodes := h.startConnected(3)
			ldr := waitLeader(t, nodes)
			away := nodesExcept(nodes, ldr)[0]
			rest := nodesExcept(nodes, away)

			leave, back := away.kill, func() { away.start(); away.waitReady() }
			// In this case, disconnect the member from its peers instead of killing it.
			if i%2 == 1 {
				leave, back = func() { h.cut([]*testNode{away}, rest) }, h.net.Heal
			}

			var once sync.Once
			proposing := func(next rotation.State) error {
				if next.Step == step {
					once.Do(leave)
				}
				return nil
			}
			h.proposing.Store(&proposing)

			if err := ldr.rotate(0); err != nil {
				t.Fatal(err)
			}
			waitStep(t, step, rest...)

			for range 5 {
				eventually(t, func() error {
					s, err := ldr.cluster.rotator.Status(t.Context())
					if !slices.ContainsFunc(s.Nodes,
						func(n rotation.Member) bool { return n.Name == away.name && !n.Done && n.Fault != "" }) {
						return fmt.Errorf("status doesn't say which node it waits for: %+v, %v", s, err)
					}
					return nil
				})
				if r, _, err := ldr.cluster.rotator.State(); err != nil || r.Step != step {
					t.Fatalf("rotation step while a member is absent = %s, %v; want %s", r.Step, err, step)
				}
			}

			back()
			if step == rotation.StepRoll {
				h.skipGrace(nodes)
			}
			h.checkSecretReplaced(nodes, h.secrets[0])
			away.mustPut("after", step)
		})
	}
}

// A node that replays an old secret rotation from its Raft log must not drop the secrets of later rotations.
func TestReplayingOldRotationKeepsNewerSecrets(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		h := newTestCluster(t)
		nodes := h.startConnected(3)
		behind := nodes[0]

		follows := func(secrets int) {
			eventually(t, func() error {
				if r := waitStep(t, rotation.StepKeep, behind); len(r.Secrets) != secrets {
					return fmt.Errorf("rotation = %+v, want %d secrets", r, secrets)
				}
				return nil
			})
		}

		var old *mapState
		for secrets := 2; secrets <= 3; secrets++ {
			if err := nodes[1].rotate(time.Hour); err != nil {
				t.Fatal(err)
			}
			follows(secrets)
			if old == nil {
				old = behind.state.clone()
			}
		}

		for _, m := range nodes {
			m.stop()
		}
		behind.state = old
		behind.start()

		eventually(t, func() error {
			if !behind.cluster.Alone() {
				return errors.New("the node hasn't noticed yet that it is alone")
			}
			return nil
		})

		startAll(nodesExcept(nodes, behind)...)
		behind.waitReady()
		follows(3)
	})
}

// rotateWithout starts a rotation, and kills a node before it learns of the rotation.
func (h *testCluster) rotateWithout(away *testNode, nodes []*testNode) {
	h.t.Helper()
	fresh := transport.NewSecret()
	for _, m := range nodes {
		if err := m.cluster.rotator.Accept(fresh); err != nil {
			h.t.Fatal(err)
		}
	}
	away.kill()
	next := rotation.State{Step: rotation.StepRoll, Keep: time.Hour.Milliseconds(), Secrets: []rotation.WantedSecret{
		{Fingerprint: transport.Fingerprint(fresh)}, {Fingerprint: transport.Fingerprint(h.secrets[0])},
	}}
	rest := nodesExcept(nodes, away)
	if err := rest[0].cluster.records.PutRotation(h.t.Context(), next, 0); err != nil {
		h.t.Fatal(err)
	}
	waitStep(h.t, rotation.StepRoll, rest...)
}

// A rotation goes on when the absent member is removed.
func TestRotationGoesOnAfterRemoval(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		h := newTestCluster(t)
		nodes := h.startConnected(4)
		gone := nodesExcept(nodes, waitLeader(t, nodes))[0]
		rest := nodesExcept(nodes, gone)
		id := gone.cluster.ID()

		h.rotateWithout(gone, nodes)
		if err := rest[1].rotate(0); !strings.Contains(fmt.Sprint(err), gone.name+": the node doesn't answer") {
			t.Errorf("second rotation with an absent member = %v, want an error that names the member", err)
		}

		ctx, cancel := context.WithTimeout(t.Context(), testTimeout)
		defer cancel()
		if err := rest[0].cluster.Remove(ctx, id, false); err != nil {
			t.Fatal(err)
		}
		waitStep(t, rotation.StepKeep, rest...)

		if err := rest[0].cluster.rotator.Drop(ctx); err != nil {
			t.Fatal(err)
		}
		h.checkSecretReplaced(rest, h.secrets[0])
	})
}

// A rotation survives the death of the leader in each step.
func TestRotationSurvivesLeaderDeath(t *testing.T) {
	tier.Full(t)

	t.Parallel()

	for _, step := range []string{rotation.StepRoll, rotation.StepKeep, rotation.StepDone} {
		bubble.Run(t, step, func(t *testing.T) {
			h := newTestCluster(t)
			nodes := h.startConnected(3)
			by := nodesExcept(nodes, waitLeader(t, nodes))[0]

			died := make(chan *testNode, 1)
			var once sync.Once
			proposed := func(next rotation.State) {
				if next.Step != step {
					return
				}
				once.Do(func() {
					old := waitLeader(t, nodes)
					// Kill the leader from another goroutine, because this hook may run in a goroutine that kill waits for.
					go func() {
						old.kill()
						died <- old
					}()
				})
			}
			h.proposed.Store(&proposed)

			if err := by.rotate(0); err != nil { // This must succeed even if the leader dies before it responds.
				t.Fatal(err)
			}

			old := <-died
			nodesExcept(nodes, old)[0].mustPut("without", "it")
			startAll(old)
			if step == rotation.StepRoll {
				h.skipGrace(nodes)
			}
			h.checkSecretReplaced(nodes, h.secrets[0])
		})
	}
}

// Two rotations that begin at once don't mix their secrets. The second may be refused.
func TestConcurrentRotationsEndWithOneSecret(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		h := newTestCluster(t)
		nodes := h.startConnected(3)

		second := make(chan error, 1)
		var once sync.Once
		proposing := func(rotation.State) error {
			once.Do(func() { go func() { second <- nodes[2].rotate(0) }() })
			return nil
		}
		h.proposing.Store(&proposing)

		if err := nodes[0].rotate(0); err != nil {
			t.Fatal(err)
		}
		if err := <-second; err != nil && !errors.Is(err, rotation.ErrRotating) && !errors.Is(err, rotation.ErrNotReady) {
			t.Errorf("concurrent rotation = %v, want success, ErrRotating or ErrNotReady", err)
		}

		h.skipGrace(nodes)
		h.checkSecretReplaced(nodes, h.secrets[0])
	})
}

// If the leader distributes a new secret but dies before proposing the rotation, all nodes accept an unused secret. The
// cluster must keep working, and the next rotation must drop that secret.
func TestNextRotationDropsSecretOfAbortedRotation(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		h := newTestCluster(t)
		nodes := h.startConnected(3)
		by := waitLeader(t, nodes)

		crash := fmt.Errorf("%w: the power went", rotation.ErrNotReady)
		proposing := func(rotation.State) error { return crash }
		h.proposing.Store(&proposing)

		// Match ErrNotReady and not the injected error, which loses its identity if it comes from another leader by RPC.
		if err := by.rotate(0); !errors.Is(err, rotation.ErrNotReady) {
			t.Fatalf("rotation whose proposal fails = %v, want ErrNotReady", err)
		}
		h.proposing.Store(nil)

		by.kill()
		startAll(by)
		unused := by.cluster.rotator.Secrets()
		if len(unused) < 2 || !bytes.Equal(unused[0], h.secrets[0]) { // Each attempt adds a secret, and a new leader retries.
			t.Fatalf("secrets = %v, want the original one followed by at least one unused", unused.Fingerprints())
		}

		by.mustPut("still", "a member")
		h.waitConnected(nodes)

		if err := nodes[0].rotate(0); err != nil {
			t.Fatal(err)
		}
		h.skipGrace(nodes)
		h.checkSecretReplaced(nodes, h.secrets[0])
		if slices.ContainsFunc(unused, func(s []byte) bool { return bytes.Equal(s, by.cluster.rotator.Secrets()[0]) }) {
			t.Error("the second rotation chose a secret that existed before it, want a newly generated one")
		}
	})
}

// A single node that is restarted with a new secret must still be able to complete a rotation.
func TestSingleNodeCanRotateAfterRestartWithNewSecret(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		h := newTestCluster(t)
		m := h.startConnected(1)[0]
		if err := m.rotate(0); err != nil {
			t.Fatal(err)
		}
		waitStep(t, rotation.StepDone, m)
		m.stop()
		m.secrets = transport.Secrets{transport.NewSecret()}
		startAll(m)
		eventually(t, func() error { return m.rotate(0) })
		waitStep(t, rotation.StepDone, m)
	})
}

// While a member is absent, a rotation is refused and changes nothing.
func TestRotationNeedsAllMembers(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		h := newTestCluster(t)
		nodes := h.startConnected(3)
		away := nodesExcept(nodes, waitLeader(t, nodes))[0]
		rest := nodesExcept(nodes, away)
		away.kill()
		err := rest[0].rotate(0)
		if !errors.Is(err, rotation.ErrNotReady) || !strings.Contains(err.Error(), away.name+": the node doesn't answer") {
			t.Errorf("rotation without %s = %v, want ErrNotReady that names the node", away.name, err)
		}
		for _, m := range rest {
			if r, _, err := m.cluster.rotator.State(); err != nil || r.Step != "" || len(m.cluster.rotator.Secrets()) != 1 {
				t.Errorf("rotation state on %s = %+v, %v; want no rotation and one secret", m.name, r, err)
			}
		}
	})
}

// A rotation is refused if a secret file can't be replaced.
func TestRotationNeedsReplaceableFiles(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		h := newTestCluster(t)
		h.cfg = func(c *Config) {
			if c.Name == "n2" {
				c.SecretFile = filepath.Join(c.DataDir, "nowhere", "secret")
			}
		}
		nodes := h.startNodes(3)
		h.waitConnected(nodes)

		err := nodes[0].rotate(0)
		if !errors.Is(err, rotation.ErrNotReady) || !strings.Contains(err.Error(), nodes[1].name+": the node's secret file") {
			t.Fatalf("rotation = %v, want ErrNotReady that names the node's secret file", err)
		}

		rotator := nodes[0].cluster.rotator
		if _, at, _ := rotator.State(); at != 0 || !bytes.Equal(rotator.Secrets()[0], h.secrets[0]) {
			t.Error("the rotation began although a secret file can't be replaced")
		}
	})
}

// Nodes that share a secret file can rotate.
func TestRotationSucceedsWithSharedSecretFile(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		h := newTestCluster(t)
		file := filepath.Join(t.TempDir(), "secret")
		if err := transport.SaveSecrets(file, h.secrets); err != nil {
			t.Fatal(err)
		}
		h.cfg = func(c *Config) { c.SecretFile = file }
		nodes := h.startNodes(3)
		h.waitConnected(nodes)
		if err := nodes[2].rotate(0); err != nil {
			t.Fatal(err)
		}
		h.skipGrace(nodes)
		h.checkSecretReplaced(nodes, h.secrets[0])
	})
}

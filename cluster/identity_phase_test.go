package cluster

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"pier/test/kit/bubble"
)

func TestIdentityPhaseTransitions(t *testing.T) {
	phases := []phase{phaseNew, phaseJoining, phaseMember, phaseOutdated, phaseRecovered, phaseLeft}
	want := map[event]string{ // the next phase for each entry of phases
		eventJoined:    "member    member    member    outdated  member     left",
		eventOutdated:  "outdated  outdated  outdated  outdated  outdated   left",
		eventCaughtUp:  "new       joining   member    member    recovered  left",
		eventLeft:      "left      left      left      left      left       left",
		eventReset:     "joining   joining   joining   joining   joining    joining",
		eventRecovered: "new       joining   member    outdated  recovered  recovered",
		eventDissolved: "new       joining   new       new       recovered  left",
	}

	for e := range transitions {
		for i, p := range phases {
			if got := p.after(e); string(got) != strings.Fields(want[e])[i] {
				t.Errorf("phase %s after the event %s = %s, want %s", p, e, got, strings.Fields(want[e])[i])
			}

			// An outdated node that keeps its ID may vote again only after it has caught up, so that it can't help
			// elect a leader that lacks acknowledged pushes.
			newID := e == eventReset || e == eventDissolved
			if next := p.after(e); p == phaseOutdated && next != p && next != phaseLeft && e != eventCaughtUp && !newID {
				t.Errorf("the event %s ended the outdated phase, want the node to stay outdated until it has caught up", e)
			}
		}
	}

	if len(transitions) != len(want) {
		t.Errorf("the transition table has %d events, want %d", len(transitions), len(want))
	}
}

func TestDamagedIdentityIsRefused(t *testing.T) {
	for _, text := range []string{"{}", `{"id":"a","phase":"outdatee"}`, `{"file":"1","boot":{"epoch":1}}`} {
		dir := t.TempDir()
		if err := os.WriteFile(filepath.Join(dir, identityFile), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		if _, err := loadIdentity(dir); err == nil {
			t.Errorf("loading the identity %s succeeded, want an error", text)
		}
	}
}

func TestLostIdentityIsRefused(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		m := newTestCluster(t).startNodes(1)[0]
		m.stop()
		if err := os.Remove(filepath.Join(m.dir, identityFile)); err != nil {
			t.Fatal(err)
		}
		err := m.open()
		if err == nil {
			m.cluster.Close()
			m.cluster = nil
		}
		if err == nil || !strings.Contains(err.Error(), RepairAdvice) {
			t.Errorf("start without the identity file = %v, want an error with the repair advice", err)
		}
	})
}

// cloneFrom gives the node a copy of a stopped node's disk. As with a cloned virtual machine, the file IDs don't reveal
// that it is a copy.
func (m *testNode) cloneFrom(original *testNode) {
	m.t.Helper()
	m.dir, m.state = original.saveDisk()
	id, err := loadIdentity(m.dir)
	if id.Log != "" && err == nil {
		id.Log, err = fileID(filepath.Join(m.dir, logFile))
	}
	if err = errors.Join(err, writeIdentity(m.dir, id)); err != nil {
		m.t.Fatal(err)
	}
}

// wantExitError waits until the node stops by itself, and checks that it stopped with the error want.
func (m *testNode) wantExitError(want error) {
	m.t.Helper()
	select {
	case err := <-m.done:
		if m.done <- err; !errors.Is(err, want) {
			m.t.Errorf("%s ended with %v, want %v", m.name, err, want)
		}
	case <-time.After(testTimeout):
		m.t.Errorf("%s is still running, want it to stop with %v", m.name, want)
	}
}

// A machine is cloned twice while its node is waiting for the bootstrap. The three nodes must still form a cluster.
func TestClonesOfAWaitingNodeFormACluster(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		nodes := newTestCluster(t).newNodes(3)
		nodes[0].start()
		time.Sleep(time.Second)
		nodes[0].stop()
		nodes[1].cloneFrom(nodes[0])
		nodes[2].cloneFrom(nodes[0])
		startAll(nodes...)
		if s := status(t, nodes[0]); len(s.Nodes) != 3 {
			t.Errorf("status = %+v, want 3 nodes", s)
		}
	})
}

// The clone of a member stops itself, and takes neither the address nor the vote of the original.
func TestCloneOfAMemberIsRefused(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		h := newTestCluster(t)
		nodes := h.startNodes(3)
		original, clone := nodesExcept(nodes, waitLeader(t, nodes))[0], h.newNode(nil)
		clone.cloneFrom(original)
		clone.start()
		clone.wantExitError(ErrCopied)
		time.Sleep(5 * time.Second)
		if s := status(t, waitLeader(t, nodes)); !s.Healthy || original.cluster.identity.get().Phase != phaseMember {
			t.Errorf("status = %+v, want a healthy cluster in which the original is still a member", s)
		}
	})
}

func TestWantsOthersDetectsNewJoinSettings(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		h := newTestCluster(t)
		h.net.SetName("self", "127.0.0.1", "::1")
		h.net.SetName("all", "127.0.0.1", "127.0.0.2")
		m := h.newNode(nil)
		port := m.address[strings.Index(m.address, ":"):]
		check := func(want bool, expect int, join ...string) {
			t.Helper()
			cfg := m.config().withDefaults()
			defer cfg.Resolver.Close()
			if cfg.Join, cfg.BootstrapExpect = join, expect; WantsOthers(t.Context(), cfg) != want {
				t.Errorf("WantsOthers with join %v and bootstrap-expect %d = %t, want %t", join, expect, !want, want)
			}
		}
		h.net.SetName("always", "127.0.0.1")
		m.cfg = func(c *Config) { c.Join, c.BootstrapExpect = []string{"always" + port}, 1 }
		startAll(m)
		m.stop()
		h.net.SetName("always", "127.0.0.1", "127.0.0.2")
		check(false, 0)
		check(false, 1, m.address, "self"+port, "always"+port)
		check(true, 3, "always"+port)
		check(true, 0, "all"+port)
		check(true, 0, "unknown"+port)
		check(true, 0, "127.0.0.1:1")

		startAll(m)
		guest := h.newNode(func(c *Config) { c.Join = []string{m.address} })
		startAll(guest)
		time.Sleep(5 * time.Second)
		check(false, 3, guest.address)
		if err := m.cluster.Remove(t.Context(), guest.cluster.ID(), true); err != nil {
			t.Fatal(err)
		}
		time.Sleep(5 * time.Second)
		check(false, 3, guest.address)
	})
}

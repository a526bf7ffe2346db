package simulation

import (
	"errors"
	"fmt"
	"path/filepath"
	"time"

	"pier/api/client"
	"pier/fsm"
	"pier/test/kit/statefile"
)

// stateAlarms counts how often a node has reported a damaged or disputed state.
func (x *node) stateAlarms() int {
	return x.Logged(`msg="this node's state is damaged"`) + x.Logged(`msg="the nodes' states differ`)
}

// migrate restarts the nodes of a cluster that has started with a level below fsm.MinLevel. Until the last one has a
// newer version, the cluster must refuse changes. It must then accept them by itself, also if nodes crash meanwhile.
func (s *simulation) migrate() {
	if s.nodes[0].Level >= fsm.MinLevel {
		return
	}

	policy := client.Policy{Pattern: "migrated/**", KeepUntagged: "30d"}
	for _, i := range s.random.Perm(len(s.nodes)) {
		if call(s, s.anyNode(), client.SetPolicy, policy) == nil {
			s.failf("the cluster accepts a change although %s has an old version", s.nodes[i])
		}

		s.nodes[i].Level = fsm.Level - 1
		s.crash(s.nodes[i])
		s.boot(s.nodes[i])
		s.sleep(s.duration(3 * time.Second))
	}

	s.crash(s.anyNode())
	s.boot(s.nodes...)
	s.require(retryTimeout, "the state isn't migrated", func() error {
		return call(s, s.anyNode(), client.SetPolicy, policy)
	})
	s.recordCoverage(stateMigrated)
}

// finishUpgrade upgrades and finalizes a cluster that has started with the previous command level, while clients push.
func (s *simulation) finishUpgrade() {
	if s.nodes[0].Level == fsm.Level {
		return
	}

	for _, x := range s.nodes {
		x.Level = fsm.Level
		s.stop(x)
		s.heal()
	}
	if s.leader().State().Level() == fsm.Level {
		s.failf("the upgrade was finalized before anyone asked for it")
	}

	clients := s.startClients()
	s.require(retryTimeout, "the upgrade can't be finalized", func() error {
		return call(s, s.anyNode(), client.FinalizeUpgrade, client.None{})
	})
	clients.Wait()

	s.heal()
	s.recordCoverage(upgradeFinalized)
}

// flipStateBit flips a random bit in a crashed node's state file. The node may restart while all its peers are down.
func flipStateBit(s *simulation) bool {
	return s.damageState(func(x *node) {
		s.crash(x)
		s.notef("the disk of %s flips %s", x, statefile.FlipRandom(s.t, x.StatePath(), s.random))

		others := without(s.nodes, x)
		if s.oneIn(2) {
			s.crash(others...)
		}

		// Some damage keeps a node from starting until the others can repair it.
		s.require(retryTimeout, "a node with a damaged state doesn't start", func() error {
			defer s.boot(others...)
			return x.TryStart()
		})
	})
}

// decayState flips a bit in the state file of a running node. It picks a record that no client reads, because the node
// may give wrong answers until it next checks the file.
func decayState(s *simulation) bool {
	return s.damageState(func(x *node) {
		s.cluster.Quiesce()
		s.must("commit the state", x.State().Commit())

		s.notef("the disk of %s damages a tag's history", x)
		statefile.Flip(s.t, x.StatePath(), "history", "decaying", 1)
	})
}

// divergeState changes the state of a running node together with its checksum, as a bug in a command would.
func divergeState(s *simulation) bool {
	return s.damageState(func(x *node) {
		s.cluster.Quiesce()

		s.notef("%s alone pauses the webhooks", x)
		s.must("change the state", x.State().PauseWebhooks())
	})
}

// damageState damages the state of one node, which is often the leader. The node must repair itself while clients push,
// and no other node may take its own state for damaged.
func (s *simulation) damageState(damage func(*node)) bool {
	s.finishUpgrade()
	s.mustPush(newImage(s.newName("team/state"), "decaying"))
	s.heal()
	s.checkStates()
	if len(s.voters()) < 3 {
		return false
	}

	x := pick(s, []*node{s.leader(), s.anyNode()})
	repairs := func() int {
		return x.Logged("replaced the damaged state") + x.Logged("a manifest in the state file is damaged")
	}
	before := repairs()

	damage(x)
	clients := s.startClients()
	s.require(healTimeout, "a damaged state isn't repaired", func() error {
		for _, other := range without(s.nodes, x) {
			s.must(fmt.Sprint("keep the intact state of ", other), other.State().Damage())
		}

		s.restartExitedNodes()
		if repairs() == before {
			return errors.New("the node has logged no repair")
		}
		return x.State().Check()
	})
	clients.Wait()
	s.heal()

	// The other nodes may rightly have reported differing states, until a third node caught up and broke the tie.
	for _, x := range s.nodes {
		x.justifiedAlarms = x.stateAlarms()
	}
	return true
}

// damageWhileNodesAreDown damages the state of a voter without which there is no majority. The cluster must accept
// changes again before the other voters return.
func damageWhileNodesAreDown(s *simulation) bool {
	return s.damageState(func(x *node) {
		s.cluster.Quiesce()

		absent := shuffled(s, without(s.voters(), x))[:(len(s.voters())-1)/2]
		s.crash(append(absent, x)...)
		defer s.boot(absent...)

		statefile.Flip(s.t, x.StatePath(), "history", "decaying", 1)
		s.boot(x)

		s.require(retryTimeout, "a repair waits for nodes that are down", func() error {
			s.restartExitedNodes()
			return errorOf(x.Log().Propose(s.t.Context(), fsm.SetSetting{Key: "filler", Value: "after a repair"}))
		})
	})
}

// repairBehindLog repairs a node that has missed some entries. That must cost about one snapshot, or two if the leader
// no longer has those entries.
func repairBehindLog(s *simulation) bool {
	// otherTraffic is the allowance in bytes for handshakes, probes and the blobs of a scheduled sync.
	const otherTraffic = 1 << 20

	return s.damageState(func(x *node) {
		s.cluster.Quiesce()
		s.stop(x)
		statefile.Flip(s.t, x.StatePath(), "history", "decaying", 1)
		s.growLog(1 + s.random.IntN(2*shortLog))

		before := s.cluster.Net.Received(x.Name)
		s.boot(x)
		s.require(retryTimeout, "a repaired node doesn't catch up", func() error {
			s.restartExitedNodes()
			return x.Cluster().CheckRejoined()
		})

		received := s.cluster.Net.Received(x.Name) - before
		if size := x.State().Size(); received > 2*size+otherTraffic {
			s.failf("%s has received %d bytes to repair a state of %d bytes, want at most two snapshots and 1 MiB",
				x, received, size)
		}
	})
}

// ruinFiles destroys the state, the Raft log or both on a node that crashes during pushes. The node must heal by
// itself.
func ruinFiles(s *simulation) bool {
	s.checkStates()
	x := s.anyNode()

	clients := s.startClients()
	s.crash(x)
	for _, file := range shuffled(s, []string{"state.db", "raft.db"})[s.random.IntN(2):] {
		ruin := pick(s, statefile.Ruins)
		s.notef("%s of %s is %s", file, x, ruin.Name)
		s.cluster.Must(ruin.Apply(filepath.Join(x.Dir, file)))
	}

	s.require(retryTimeout, "a node with ruined files doesn't start", x.TryStart)
	clients.Wait()
	s.heal()

	x.justifiedAlarms = x.stateAlarms()
	return true
}

// panicInCommand lets a command panic on one node, which must go on serving pulls until a corrected version starts.
func panicInCommand(s *simulation) bool {
	if !s.toleratesFailure() {
		return false
	}

	x := pick(s, []*node{s.leader(), s.anyNode()})
	s.prepareRevocations(x)

	s.notef("a command panics on %s", x)
	x.SetBug(true)

	clients := s.startClients()
	s.anyNode().TriggerBug()
	clients.Wait()

	s.await(retryTimeout, "a node carries on after a panic", func() bool { return x.State().Halted() != nil })
	s.checkUnwritable(x)

	s.stop(x)
	x.SetBug(false)
	s.heal()
	return true
}

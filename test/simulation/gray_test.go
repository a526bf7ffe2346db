package simulation

import (
	"net/http"
	"sync"
	"time"
)

// These constants limit how long a push or a pull through a healthy node may take while another node partly fails.
const (
	sickFollowerLimit = time.Second
	sickLeaderLimit   = 4 * time.Second
	// adaptedLimit applies once the cluster has had adaptTime to react.
	adaptedLimit = 500 * time.Millisecond
	adaptTime    = 5 * time.Second

	// idleProbeInterval is the longest time between two probes of a peer.
	idleProbeInterval = 20 * time.Second

	// handoverPause is how long a node that has handed leadership over doesn't get it back.
	handoverPause = 2 * time.Minute
	handoverLog   = "handing leadership to another node"
)

// grayFault is a partial failure of a running node. It lasts until the network is healed and the ended channel is
// closed.
type grayFault struct {
	name   string
	inject func(s *simulation, sick *node, ended <-chan struct{})
}

const blockedPort = "has a blocked port"

var grayFaults = []grayFault{
	{"hangs", func(s *simulation, sick *node, _ <-chan struct{}) { s.cluster.Net.Freeze(sick.Name) }},
	{blockedPort, func(s *simulation, sick *node, _ <-chan struct{}) { s.cluster.Net.BlockTCP(sick.Name) }},
	{"receives nothing", func(s *simulation, sick *node, _ <-chan struct{}) {
		for _, other := range without(s.nodes, sick) {
			s.cluster.Net.CutOneWay(other.Name, sick.Name)
		}
	}},
	{"loses one link", func(s *simulation, sick *node, _ <-chan struct{}) {
		s.cutLinksBetween([]*node{sick}, []*node{pick(s, without(s.voters(), sick, s.leader()))})
	}},
	{"has a hanging disk", func(_ *simulation, sick *node, ended <-chan struct{}) {
		hung := sick.Node.Node.Disk()
		go func() { _ = hung.Do(0, func() error { <-ended; return nil }) }()
	}},
}

// injectPartialFailure injects a partial failure into one node, while clients push and pull through all others. No
// request may fail or be slow, and the other nodes must report the cluster as unhealthy.
func injectPartialFailure(s *simulation) bool {
	if status := s.status(s.anyNode()); status.CanFail < 1 || status.LayersCanFail < 1 {
		return false
	}
	s.waitForHandoverCooldown()

	sick := pick(s, []*node{s.leader(), s.anyStorageNode()})
	limit := sickFollowerLimit
	if sick == s.leader() {
		limit = sickLeaderLimit
	}

	healthy := without(s.nodes, sick)
	earlier := s.mustPush(newImage(s.newName("team/gray"), "earlier"))
	s.heal()

	ended := make(chan struct{})
	defer s.cluster.Net.Heal()
	defer close(ended)

	fault := pick(s, grayFaults)
	s.notef("%s %s", sick, fault.name)
	fault.inject(s, sick, ended)

	s.timeClients(healthy, earlier, limit)
	s.sleep(adaptTime)
	s.timeClients(healthy, earlier, adaptedLimit)

	// Detours keep the clients from noticing such a leader.
	if fault.name == blockedPort && sick == s.leader() {
		s.failf("%s still leads although it %s", sick, fault.name)
	}

	if via := pick(s, healthy); s.status(via).Healthy {
		s.failf("%s reported a healthy cluster although %s %s", via, sick, fault.name)
	}
	return true
}

// loseLargePackets makes the leader's links lose large packets, and gives it a manifest that it can't replicate. The
// other nodes must soon accept pushes again.
func loseLargePackets(s *simulation) bool {
	if status := s.status(s.anyNode()); status.CanFail < 1 || status.LayersCanFail < 1 {
		return false
	}
	s.waitForHandoverCooldown()

	large := s.mustPush(newImage(s.newName("team/mtu"), "latest")).Padded(40 << 10)
	s.heal()

	sick := s.leader()
	healthy := without(s.nodes, sick)
	s.notef("%s loses large packets", sick)
	for _, other := range healthy {
		s.cluster.Net.LoseLargePackets(sick.Name, other.Name)
	}

	_ = s.push(sick, large) // The model allows either outcome.
	s.sleep(adaptTime)

	via := pick(s, filter(healthy, (*node).stores))
	s.must("push while the former leader loses large packets",
		s.pushWith(via, newImage(large.Repo, "later"), via.patient.Push))

	s.heal()
	return true
}

// blockVoter blocks the cluster port of a voter, which gossip doesn't notice. The cluster must treat the voter as dead,
// and take it back afterwards.
func blockVoter(s *simulation) bool {
	if !s.toleratesFailure() {
		return false
	}

	leader := s.leader()
	blocked := pick(s, without(s.voters(), leader))
	s.notef("%s has a blocked port", blocked)
	s.cluster.Net.BlockTCP(blocked.Name)

	s.await(repairDelay+time.Minute, "a blocked voter keeps its share of the blobs", func() bool {
		return leader.Blobs().Layout().Node(blocked.Cluster().ID()).Away
	})

	s.heal()
	return true
}

// pushAcrossBrokenLink breaks the way to one storage node, and continues that node's uploads through all other nodes,
// as a load balancer without health checks does. It then cuts the node off entirely, which no detour may hide.
func pushAcrossBrokenLink(s *simulation) bool {
	if !s.toleratesFailure() {
		return false
	}
	defer s.cluster.Net.Heal()

	owner := s.anyStorageNode()
	others := without(s.nodes, owner)
	if s.oneIn(2) {
		s.notef("%s has a blocked port", owner)
		s.cluster.Net.BlockTCP(owner.Name)
		others = filter(others, (*node).stores) // A cache node gets no spare connections.
	} else {
		peer := pick(s, others)
		s.cutLinksBetween([]*node{owner}, []*node{peer})

		// No detour leads to a cache node, so it gets no changes while its link to the leader is broken.
		if !peer.stores() && owner == s.leader() {
			others = without(others, peer)
		}
	}

	// An idle node may first have to notice that a peer needs a new spare connection.
	s.sleep(idleProbeInterval + adaptTime)

	for _, via := range others {
		img := newImage(s.newName("team/detour"), "latest")
		location := s.startUpload(owner, img.Repo)

		_, _, err := owner.patient.Want(http.StatusAccepted, http.MethodPatch, location, img.Blobs[layerOf(img)])
		s.must("send a layer", err)

		_, _, err = via.patient.Want(http.StatusCreated, http.MethodPut, location+"?digest="+layerOf(img).String(), nil)
		s.must("finish an upload across a broken link", err)
	}

	if via := s.anyNode(); s.status(via).Healthy {
		s.failf("%s reported a healthy cluster although a link to %s is broken", via, owner)
	}

	s.isolate(owner)
	s.sleep(noticeTime)
	if owner.Cluster().ReadIndex(s.t.Context()) == nil {
		s.failf("%s reached a quorum although it is cut off from all nodes", owner)
	}

	s.recordCoverage(partitionHolds)
	return true
}

// waitForHandoverCooldown waits until every voter may take over from the leader.
func (s *simulation) waitForHandoverCooldown() {
	handovers := 0
	for _, x := range s.nodes {
		handovers += x.Logged(handoverLog)
	}

	if handovers != s.handovers {
		s.sleep(handoverPause)
	}
	s.handovers = handovers
	s.sleep(adaptTime + time.Second)
}

// timeClients lets a client on each node pull an earlier image, and push a few new ones. Clients don't retry.
func (s *simulation) timeClients(nodes []*node, earlier image, limit time.Duration) {
	timed := func(via *node, what string, do func() error) {
		start := time.Now()
		if err := do(); err != nil || time.Since(start) > limit {
			s.failf("a %s via %s took %s, want success within %s; outcome: %s",
				what, via, time.Since(start), limit, outcome(err))
		}
	}

	var clients sync.WaitGroup
	for _, via := range nodes {
		clients.Go(func() {
			timed(via, "pull", func() error { return s.pull(via, nameOf(earlier)) })
		})

		for range 2 {
			img := newImage(earlier.Repo, s.newName("tag"))
			clients.Go(func() {
				timed(via, "push", func() error { return s.push(via, img) })
			})
		}
	}
	clients.Wait()
}

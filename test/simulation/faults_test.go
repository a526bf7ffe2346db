package simulation

import (
	"net/http"
	"slices"
	"sync"
	"time"

	"pier/api/client"
)

// crashNode kills a node, which stays down.
func crashNode(s *simulation) bool {
	s.crash(s.anyNode())
	return true
}

// cutPower kills all nodes while clients push, and starts them again.
func cutPower(s *simulation) bool {
	clients := s.startClients()
	s.crash(s.nodes...)
	clients.Wait()

	s.boot(s.nodes...)
	return true
}

// compactState compacts a node's state file while clients push. A node may refuse, for example if its disk is full.
func compactState(s *simulation) bool {
	x := s.anyNode()
	clients := s.startClients()
	defer clients.Wait()

	return call(s, x, client.CompactState, client.None{}) == nil
}

// restartNode starts a node that is down, or else restarts a running one.
func restartNode(s *simulation) bool {
	if len(s.running()) == len(s.nodes) {
		s.stop(s.anyNode())
	}
	s.boot(pick(s, filter(s.nodes, (*node).isDown)))
	return true
}

// restartDuringUpload restarts a node while one of its uploads continues in slow chunks, through all the other nodes.
// No request may fail, and meanwhile the status must not count on the stopping node.
func restartDuringUpload(s *simulation) bool {
	s.heal()
	if !s.toleratesFailure() {
		return false
	}

	owner := s.anyStorageNode()
	others := without(s.nodes, owner)
	img := newImage(s.newName("team/restarted"), "latest")
	location := s.startUpload(owner, img.Repo)

	s.notef("%s stops during an upload", owner)
	var stopping sync.WaitGroup
	stopping.Go(owner.Stop)
	defer stopping.Wait()

	layer := img.Blobs[layerOf(img)]
	for chunk := range slices.Chunk(layer, len(layer)/4+1) {
		s.sleep(3 * time.Second)

		_, _, err := pick(s, others).patient.Want(http.StatusAccepted, http.MethodPatch, location, chunk)
		s.must("continue an upload on a stopping node", err)
	}

	if via := pick(s, others); s.status(via).Healthy {
		s.failf("%s reported a healthy cluster although %s is stopping", via, owner)
	}

	commit := location + "?digest=" + layerOf(img).String()
	_, _, err := pick(s, others).patient.Want(http.StatusCreated, http.MethodPut, commit, nil)
	s.must("finish an upload on a stopping node", err)

	stopping.Wait()
	s.boot(owner)
	return true
}

// partitionNetwork separates up to half of the nodes from the others. Clients still reach both sides.
func partitionNetwork(s *simulation) bool {
	nodes := shuffled(s, s.nodes)
	size := 1 + s.random.IntN(len(nodes)/2)
	s.cutLinksBetween(nodes[:size], nodes[size:])
	return true
}

// cutLinksBetween cuts all links between two groups of nodes.
func (s *simulation) cutLinksBetween(some, others []*node) {
	s.notef("the network separates %v from %v", some, others)
	for _, a := range some {
		for _, b := range others {
			s.cluster.Net.Cut(a.Name, b.Name)
		}
	}
}

// cutLink drops the traffic between two nodes in one direction.
func cutLink(s *simulation) bool {
	nodes := shuffled(s, s.nodes)
	s.notef("the network drops traffic from %s to %s", nodes[0], nodes[1])
	s.cluster.Net.CutOneWay(nodes[0].Name, nodes[1].Name)
	return true
}

// slowDownLinks adds latency to all links of one node, so that its state and its blobs lag behind.
func slowDownLinks(s *simulation) bool {
	distant := s.anyNode()
	roundTrip := pick(s, []time.Duration{40 * time.Millisecond, 200 * time.Millisecond})

	s.notef("round trips to %s take %s", distant, roundTrip)
	for _, x := range without(s.nodes, distant) {
		s.cluster.Net.RoundTrip(distant.Name, x.Name, roundTrip)
	}
	return true
}

// repairNetwork ends all partitions and delays.
func repairNetwork(s *simulation) bool {
	s.notef("the network works")
	s.cluster.Net.Heal()
	return true
}

// slowDownReplication limits the rate at which a node copies blobs, for the rest of the run.
func slowDownReplication(s *simulation) bool {
	s.restartWith(s.anyNode(), slowReplication)
	return true
}

// fillDisk lets another program fill the disk of a node.
func fillDisk(s *simulation) bool {
	s.exhaustDisk(s.anyNode())
	return true
}

// exhaustDisk makes a node run out of either disk space or inodes.
func (s *simulation) exhaustDisk(x *node) {
	if s.oneIn(3) {
		s.notef("%s runs out of inodes", x)
		x.Disk.ExhaustInodes()
	} else {
		s.notef("%s runs out of disk space", x)
		x.Disk.Fill(-diskSize)
	}

	x.full = true
	s.allowEvictionIfOutOfSpace()
}

// remoteNode returns the cache node or the node of the second site, or any node if the topology has neither.
func (s *simulation) remoteNode() *node {
	for _, x := range s.nodes {
		if !x.mayLead() {
			return x
		}
	}
	return s.anyNode()
}

// freeDisks frees the space and the inodes of all disks that were filled.
func freeDisks(s *simulation) bool {
	for _, x := range s.nodes {
		if x.full {
			s.disksFreed = time.Now()
		}

		x.Disk.Free()
		x.full = false
	}
	return true
}

// outlastRepairDelay waits until the cluster replaces the replicas and the votes of nodes that are down.
func outlastRepairDelay(s *simulation) bool {
	s.sleep(repairDelay + 5*time.Second)
	return true
}

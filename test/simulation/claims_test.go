package simulation

import (
	"errors"
	"slices"
	"time"

	"pier/api/client"
	"pier/internal/model"
)

// The operations in this file test Pier's claims about fault tolerance, by killing the nodes that it says can fail.

// status asks a node for the cluster status. On an error it returns the zero value, which allows no node to fail.
func (s *simulation) status(via *node) client.Status {
	status, err := query(via, client.GetStatus, client.None{})
	if err != nil {
		s.notef("status via %s: %s", via, outcome(err))
		return client.Status{}
	}

	s.notef("status via %s: %s", via, summarizeStatus(status))
	return status
}

// loseToleratedNodes kills as many nodes as the status says can fail.
func loseToleratedNodes(s *simulation) bool {
	repairNetwork(s)
	return s.loseNodes(s.status(s.anyNode()), len(s.nodes))
}

// loseNodes kills as many nodes as the status tolerates for pushes or for pulls, up to limit. It starts with the
// holders of the least replicated blob.
func (s *simulation) loseNodes(status client.Status, limit int) bool {
	count := min(limit, pick(s, []int{status.CanFail, status.LayersCanFail, status.LayersCanFail}))
	if count < 1 {
		return false
	}
	if count >= len(s.running()) {
		s.failf("the status says that %d nodes can fail, but only %v are running", count, s.running())
		return false
	}

	s.crashAndCheckTolerance(s.mostNeededFirst()[:count], tolerance{
		pushes: count <= status.CanFail,
		pulls:  count <= status.PullsCanFail,
		layers: count <= status.LayersCanFail,
	})
	return true
}

// mostNeededFirst returns the running nodes, beginning with the holders of the least replicated blob.
func (s *simulation) mostNeededFirst() []*node {
	nodes := shuffled(s, s.running())

	fewest := nodes
	for _, img := range s.promisedImages() {
		found := holders(img, nodes)
		if len(found) < len(fewest) {
			fewest = found
		}
	}
	return slices.Concat(fewest, without(nodes, fewest...))
}

// loseToleratedZone kills the nodes of the largest zone that the status says can fail.
func loseToleratedZone(s *simulation) bool {
	repairNetwork(s)
	status := s.status(s.anyNode())

	tolerated := filter(status.Zones, func(z client.ZoneStatus) bool { return z.PushesSurvive || z.LayersSurvive })
	if len(tolerated) == 0 {
		s.loseNodes(status, len(s.nodes))
		return false
	}
	zone := slices.MaxFunc(shuffled(s, tolerated), func(a, b client.ZoneStatus) int { return a.Nodes - b.Nodes })
	s.notef("without zone %s: pushes_survive=%t pulls_survive=%t layers_survive=%t",
		zone.Name, zone.PushesSurvive, zone.PullsSurvive, zone.LayersSurvive)

	victims := filter(s.running(), func(x *node) bool {
		return slices.ContainsFunc(status.Nodes, func(member client.NodeStatus) bool {
			return member.ID == x.ID() && member.Zone == zone.Name
		})
	})
	s.crashAndCheckTolerance(victims, tolerance{
		pushes: zone.PushesSurvive,
		pulls:  zone.PullsSurvive,
		layers: zone.LayersSurvive,
	})
	return true
}

// tolerance says what the status promises to survive a failure. If only the layers do, pulls need the operator's word.
type tolerance struct{ pushes, pulls, layers bool }

// crashAndCheckTolerance kills nodes, and checks that pushes and pulls survive as promised. If both were promised, it
// also erases the nodes' disks. Otherwise it restarts the nodes.
func (s *simulation) crashAndCheckTolerance(victims []*node, survives tolerance) {
	s.crash(victims...)

	const when = "after a failure that the status said was tolerated"
	if survives.layers {
		// Until the leases have ended, pulls by digest would work even without a quorum.
		s.sleep(pick(s, []time.Duration{0, model.LeaseTime}))

		if survives.pulls {
			s.requirePulls(s.promisedImages(), when)
		} else {
			s.whileServingStale(func() { s.requirePulls(s.promisedImages(), when) })
		}
	}
	if survives.pushes {
		s.requirePushes(when)
	}

	if survives.pushes && survives.layers {
		s.destroy(victims...)
	} else {
		s.boot(victims...)
	}
}

// whileServingStale lets all running nodes serve pulls without a quorum while check runs.
func (s *simulation) whileServingStale(check func()) {
	tell := func(request client.ServeStaleRequest) {
		for _, x := range s.running() {
			s.notef("serve-stale end=%t on %s: %s", request.End, x, outcome(errorOf(query(x, client.ServeStale, request))))
		}
	}

	tell(client.ServeStaleRequest{})
	defer tell(client.ServeStaleRequest{End: true})
	check()
}

// loseNodeAfterRemoval acts like a script that replaces machines: it removes a node, and destroys the next one the
// moment that the status is healthy.
func loseNodeAfterRemoval(s *simulation) bool {
	s.heal()
	removal := s.removeRequest(s.anyStorageNode())
	if removal.ask() != nil {
		return false
	}
	removal.carryOut()

	var status client.Status
	// Wait briefly for a healthy status. A timeout is ignored, because the fault tolerance that a degraded cluster reports
	// must be true as well.
	_ = s.retry(requestTimeout, func() error {
		status = s.status(s.anyNode())
		if !status.Healthy {
			return errors.New("the cluster is degraded")
		}
		return nil
	})
	return s.loseNodes(status, 1)
}

// loseNodesWithFullDisk pushes while a node, preferably that of the second site, has no space for its replicas. The
// status must not count them.
func loseNodesWithFullDisk(s *simulation) bool {
	s.exhaustDisk(s.remoteNode())
	_ = s.tryPush()
	s.sleep(s.duration(30 * time.Second))
	return loseToleratedZone(s)
}

// loseNodesAfterPartition kills nodes based on the status from a node that has only just returned from a partition, and
// has missed all or part of a push.
func loseNodesAfterPartition(s *simulation) bool {
	lagging := s.anyNode()
	clients := s.startClients()
	s.cutLinksBetween([]*node{lagging}, without(s.nodes, lagging))
	clients.Wait()

	repairNetwork(s)

	var status client.Status
	_ = s.retry(requestTimeout, func() error {
		status = s.status(lagging)
		if status.CanFail == 0 && status.LayersCanFail == 0 {
			return errors.New("the node claims nothing yet")
		}
		return nil
	})
	return s.loseNodes(status, len(s.nodes))
}

// followRestartProbe acts like a rollout: it restarts a node, possibly with a new disk, and stops the next node the
// moment that the restart probe succeeds.
func followRestartProbe(s *simulation) bool {
	s.heal()
	if s.status(s.anyNode()).CanFail < 1 {
		return false
	}

	nodes := shuffled(s, s.nodes)
	restarted, next := nodes[0], nodes[1]
	s.stop(restarted)
	if !s.oneIn(3) {
		s.destroy(restarted)
	}
	s.boot(restarted)

	s.awaitRestartProbes(restarted)
	s.stop(next)
	s.requirePushes("after the restart probe let the rollout continue")
	s.boot(next)
	return true
}

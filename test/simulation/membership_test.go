package simulation

import (
	"errors"
	"slices"
	"strings"
	"sync"
	"time"

	"pier/api/client"
	"pier/cluster"
	"pier/cluster/health"
	"pier/cmd/pier/datadir"
	"pier/cmd/pier/repair"
)

// stopRequest is an operator's request to take a node out of service.
type stopRequest struct {
	ask      func() error // returns nil if Pier approves; may run concurrently with other requests
	carryOut func()
}

// stopNodesIfApproved makes the requests at the same time, and carries out those that Pier approves. All pushes and
// pulls that worked before must still work. It reports whether Pier has approved a request.
func (s *simulation) stopNodesIfApproved(requests ...stopRequest) bool {
	repairNetwork(s)
	pushesWorked := s.tryPush() == nil
	available := s.availableImages()

	approved := make([]bool, len(requests))
	var operators sync.WaitGroup
	for i, request := range requests {
		operators.Go(func() { approved[i] = request.ask() == nil })
	}
	operators.Wait()
	if !slices.Contains(approved, true) {
		return false
	}

	for i, request := range requests {
		if approved[i] {
			request.carryOut()
		}
	}
	s.restartExitedNodes()

	const when = "after Pier approved taking a node out"
	s.requirePulls(available, when)
	if pushesWorked {
		s.requirePushes(when)
	}
	return true
}

// drainRequest returns a request to drain a node and then stop it.
func (s *simulation) drainRequest(x *node) stopRequest {
	via := s.anyNode()
	return stopRequest{
		ask:      func() error { return call(s, via, client.DrainNode, client.DrainRequest{Node: x.Name}) },
		carryOut: func() { s.stop(x) },
	}
}

// leaveRequest returns a request for a node to leave the cluster, or to be drained if the cluster is too small to
// shrink.
func (s *simulation) leaveRequest(x *node) stopRequest {
	if !s.canShrink(x) {
		return s.drainRequest(x)
	}

	x.departed = true
	s.allowEvictionIfOutOfSpace()

	return stopRequest{
		ask: func() error { return call(s, x, client.LeaveCluster, client.LeaveRequest{}) },
		carryOut: func() {
			s.stop(x)
			x.Wipe() // This doesn't count as a lost disk, because the node has handed its replicas over.
		},
	}
}

// removeRequest kills a node so that it can be removed. It falls back to a drain if the cluster is too small to shrink.
func (s *simulation) removeRequest(x *node) stopRequest {
	others := without(s.running(), x)
	if !s.canShrink(x) || len(others) == 0 {
		return s.drainRequest(x)
	}

	s.crash(x)
	x.departed = true
	s.allowEvictionIfOutOfSpace()

	via := pick(s, others)
	id := x.ID()

	ask := func() error {
		err := call(s, via, client.RemoveNode, client.RemoveRequest{Node: id})

		// The call waits for the removed node's lease, and the node that serves it may leave the cluster meanwhile.
		if err != nil && !isRefusal(err) && isRemoved(id, without(others, via)) {
			return nil
		}
		return err
	}
	return stopRequest{ask: ask, carryOut: func() { s.destroy(x) }}
}

// isRemoved reports whether the status of one of the witnesses no longer lists the node with the given ID. Only a
// status with a leader counts, because a node that hasn't joined yet lists no other members.
func isRemoved(id string, witnesses []*node) bool {
	return slices.ContainsFunc(witnesses, func(witness *node) bool {
		status, err := query(witness, client.GetStatus, client.None{})
		hasLeader := slices.ContainsFunc(status.Nodes, func(n client.NodeStatus) bool { return n.Role == "leader" })
		isListed := slices.ContainsFunc(status.Nodes, func(n client.NodeStatus) bool { return n.ID == id })
		return err == nil && hasLeader && !isListed
	})
}

// canShrink reports whether pushes would still wait for minWriteQuorum replicas without a node, as the checks assume.
func (s *simulation) canShrink(leaving *node) bool {
	remaining := filter(without(s.nodes, leaving), func(x *node) bool { return x.stores() && !x.departed })
	return len(remaining) >= minWriteQuorum
}

// drainBeforeStopping drains nodes for as long as Pier agrees, and only then stops them. Pushes must still work.
func drainBeforeStopping(s *simulation) bool {
	var drained []*node
	for _, x := range shuffled(s, s.nodes) {
		if s.drainRequest(x).ask() != nil {
			break
		}
		drained = append(drained, x)
	}

	s.crash(drained...)
	s.requirePushes("after the drained nodes have stopped")
	return len(drained) > 0
}

// drainNodes drains and stops one node, and then tries a second one.
func drainNodes(s *simulation) bool {
	first := s.stopNodesIfApproved(s.drainRequest(s.anyNode()))
	second := s.stopNodesIfApproved(s.drainRequest(s.anyNode()))
	return first || second
}

// stopIfOK asks whether one or two nodes can be stopped together, and kills them if Pier approves.
func stopIfOK(s *simulation) bool {
	if s.oneIn(3) {
		s.heal()
	}

	via := s.anyNode()
	nodes := s.mostNeededFirst()
	nodes = nodes[:min(len(nodes), 1+s.random.IntN(2))]

	var ids []string
	for _, x := range nodes {
		ids = append(ids, x.ID())
	}

	ask := func() error {
		verdict, err := query(via, client.CheckStop, client.StopRequest{Nodes: strings.Join(ids, ",")})
		if err == nil && !verdict.OK {
			err = errors.New(strings.Join(verdict.Reasons, "; "))
		}
		s.notef("ok-to-stop %v via %s: %s", nodes, via, outcome(err))
		return err
	}
	return s.stopNodesIfApproved(stopRequest{ask: ask, carryOut: func() { s.crash(nodes...) }})
}

// forceDrain drains and stops a node even if that is unsafe. Pushes and pulls may fail then, but no image may be lost.
func forceDrain(s *simulation) bool {
	x := s.anyNode()
	if call(s, s.anyNode(), client.DrainNode, client.DrainRequest{Node: x.Name, Force: true}) != nil {
		return false
	}

	s.stop(x)
	return true
}

// leaveCluster lets a node leave. Its machine joins as a new node when it is started again.
func leaveCluster(s *simulation) bool {
	return s.stopNodesIfApproved(s.leaveRequest(s.anyNode()))
}

// removeDeadNode removes a node that is down, or one that has only just crashed.
func removeDeadNode(s *simulation) bool {
	candidates := filter(s.nodes, func(x *node) bool { return x.isDown() && !x.departed })
	if len(candidates) == 0 {
		candidates = s.nodes
	}
	return s.stopNodesIfApproved(s.removeRequest(pick(s, candidates)))
}

// runTwoOperators takes two nodes out at once. Each request may be safe alone, although both together are not.
func runTwoOperators(s *simulation) bool {
	kinds := []func(*node) stopRequest{s.drainRequest, s.drainRequest, s.leaveRequest, s.removeRequest}
	first, second := pick(s, kinds), pick(s, kinds)
	nodes := shuffled(s, s.nodes)

	return s.stopNodesIfApproved(first(nodes[0]), second(nodes[1]))
}

// joinByInvite lets a node leave, and come back with an invite. The node either joins before its first start, or first
// runs as a registry of its own, which a cache node or another non-voter can't do.
func joinByInvite(s *simulation) bool {
	s.heal()
	x := s.anyNode()
	s.stopNodesIfApproved(s.leaveRequest(x))
	if x.Running() {
		return false
	}

	invite, err := query(s.anyNode(), client.CreateInvite, client.InviteRequest{})
	s.cluster.Must(err)

	if !x.mayLead() || s.oneIn(2) {
		s.joinBeforeFirstStart(x, invite.Token)
		return true
	}

	flags := x.Flags
	s.restartWith(x, "--join= --bootstrap-expect=0 --cluster-secret-file=")
	s.cluster.WaitReady()
	x.Flags = flags

	s.notef("%s joins with an invite", x)
	s.cluster.Must(x.Join(client.JoinRequest{Token: invite.Token}))
	return true
}

// joinBeforeFirstStart previews and redeems an invite on an empty disk, as `pier init` does. The node then starts with
// only the secret and the addresses that it has received for the invite.
func (s *simulation) joinBeforeFirstStart(x *node, token string) {
	s.notef("%s joins with an invite before its first start", x)
	cfg := cluster.JoinConfig{DataDir: x.Dir, Token: token, Network: s.cluster.Net.Of(x.Name)}

	_, err := cluster.PreviewInvite(s.t.Context(), cfg)
	s.cluster.Must(err)

	s.cluster.Must(datadir.Claim(x.Dir))
	_, err = cluster.Join(s.t.Context(), cfg)
	s.cluster.Must(err)

	flags := x.Flags
	s.restartWith(x, "--join= --bootstrap-expect=0 --cluster-secret-file= --require-init=true")
	x.Flags = flags
}

// replaceDisk restarts a node with an empty, reset or copied disk. A crash may interrupt the replacement, and the old
// member must be retired all the same.
func replaceDisk(s *simulation) bool {
	s.heal()
	if s.status(s.anyNode()).CanFail < 1 {
		return false
	}

	x := s.anyNode()
	s.crash(x)
	switch s.random.IntN(5) {
	case 0:
		s.notef("%s gets a copy of its disk", x)
		x.RestoreDisk(x.SaveDisk())
	case 1:
		s.notef("%s is reset to rejoin", x)
		s.cluster.Must(repair.Rejoin(x.Dir))
	default:
		s.destroy(x)
	}

	leader := s.leader()
	s.boot(x)
	if s.oneIn(4) {
		return true
	}

	s.awaitMembershipChange(leader)
	s.sleep(s.duration(20 * time.Millisecond))
	victim := pick(s, []*node{x, x, leader})
	s.crash(victim)
	s.boot(victim)
	return true
}

// leader waits until a node leads, and returns it.
func (s *simulation) leader() *node {
	return s.nodes[slices.Index(s.cluster.Nodes, s.cluster.Leader())]
}

// awaitMembershipChange returns as soon as the leader adds a member or changes an address, or else after a second.
func (s *simulation) awaitMembershipChange(leader *node) {
	before := leader.Cluster().Members()
	sameAddress := func(a, b health.Member) bool { return a.Cluster == b.Cluster }

	for range 1000 {
		if !slices.EqualFunc(before, leader.Cluster().Members(), sameAddress) {
			s.notef("%s begins to change the membership", leader)
			return
		}
		s.sleep(time.Millisecond)
	}
}

// changeAddress restarts a node at another address, which the others must learn.
func changeAddress(s *simulation) bool {
	s.heal()

	x := s.anyNode()
	s.stop(x)
	s.notef("%s gets a new address", x)
	x.Move()
	s.heal()
	return true
}

// transferLeadership asks the cluster to make a random node the leader.
func transferLeadership(s *simulation) bool {
	return call(s, s.anyNode(), client.TransferLeadership, client.TransferRequest{Node: s.anyNode().Name}) == nil
}

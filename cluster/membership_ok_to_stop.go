package cluster

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/dustin/go-humanize/english"

	"pier/blobsync/placement"
	"pier/internal/model"
	"pier/internal/units"
)

// departure is a plan to stop or remove some nodes. Nodes send it to the leader as JSON.
type departure struct {
	Nodes []model.NodeID
	// Permanent says that the nodes are removed from the cluster, and not just stopped.
	Permanent bool
	// Drains says that the nodes are drained before they stop, so that pushes no longer wait for them.
	Drains bool
	// Coordinator is the node on which the command runs.
	Coordinator model.NodeID
	// Force says that the plan is carried out even if it is unsafe.
	Force bool
}

func (d departure) includes(n model.Node) bool { return slices.Contains(d.Nodes, n.ID) }

// replicaCheck says how assess examines the replicas. The zero value accepts one remaining replica of each blob.
type replicaCheck struct {
	skip        bool // don't examine the replicas, and only check that pushes would work
	trustCensus bool // don't visit all blobs if the census shows that enough replicas remain
	durable     bool // each blob must keep a write quorum of replicas
	verify      bool // nodes verify each replica that would become the last one of its blob

	ignoreStalls bool // count on nodes even if their downloads stall
}

// assessment says what would stop working after a departure.
type assessment struct {
	status   Status
	pushes   error // why pushes would fail: ErrWouldLoseQuorum or ErrWouldStopPushes; or the error of checkBucket
	stranded placement.Stranded
	// unconfirmed names the nodes that must confirm their replicas before it is known whether pulls would work.
	unconfirmed []string
}

// pulls returns ErrLastReplica if pulls would fail, and another error if that isn't known yet.
func (a assessment) pulls() error {
	if len(a.unconfirmed) > 0 {
		return fmt.Errorf("the replicas on %s are not confirmed yet", english.WordSeries(a.unconfirmed, "and"))
	}

	if a.stranded.Blobs == 0 {
		return nil
	}

	return fmt.Errorf("%w: %d, such as %v", ErrLastReplica, a.stranded.Blobs, a.stranded.Examples)
}

// assess determines whether pushes and pulls would still work after a departure. CheckStop, Drain, Leave and Remove all
// base their decisions on it. Drained nodes count as stopped, because a drained node may be shut down at any moment.
//
// assess returns ErrNodeUnknown if a node isn't a member, and also fails if ReadIndex does.
func (m *membership) assess(ctx context.Context, d departure, check replicaCheck) (assessment, error) {
	// Catch up first, because another node may have been drained a moment ago.
	if err := m.reads.readIndex(ctx); err != nil {
		return assessment{}, err
	}

	status := m.askMembers(ctx)
	for _, id := range d.Nodes {
		if status.now.layout.Node(id).ID == "" {
			return assessment{}, fmt.Errorf("%w: %s", ErrNodeUnknown, id)
		}
	}

	if check.ignoreStalls {
		status.now.stalled = nil
	}
	if len(status.now.stalled) > 0 {
		status.now.census = m.replicas.Census(ctx, status.now.layout, status.backlogs())
	}

	result := assessment{status: status, pushes: status.checkPushesWithout(d)}
	if result.pushes == nil {
		result.pushes = status.checkBucket(d)
	}
	if check.skip || (result.pushes != nil && !d.Force) {
		return result, ctx.Err()
	}

	after := status.now.without(d).stop(isDrained).reliable()
	if check.trustCensus {
		after.census = m.replicas.Census(ctx, after.layout, status.backlogs())
		if after.tolerance().Pulls >= 0 {
			return result, ctx.Err()
		}

		// A node that is still checking its disk will soon know more than a scan of all blobs could find out now.
		for _, n := range status.Nodes {
			if after.health[n.ID].Serves && slices.Contains(after.census.Unconfirmed, n.ID) {
				result.unconfirmed = append(result.unconfirmed, n.label())
			}
		}
		if len(result.unconfirmed) > 0 {
			return result, ctx.Err()
		}
	}

	plan := placement.Departure{Departing: d.Nodes, Verify: check.verify}
	plan.Remaining = slices.DeleteFunc(after.layout.Storing(), func(id model.NodeID) bool {
		return !after.health[id].Serves
	})
	if check.durable {
		plan.Successor = after.layout
	}

	var err error
	result.stranded, err = m.replicas.Stranded(ctx, plan)
	return result, err
}

func isDrained(n model.Node) bool { return n.Draining }

// without returns the scenario after a departure.
func (s scenario) without(d departure) scenario {
	nodes := s.layout.Nodes()
	for i, n := range nodes {
		if d.Drains && d.includes(n) {
			nodes[i].Draining = true
		}
	}

	if d.Permanent {
		nodes = slices.DeleteFunc(nodes, d.includes)
	}

	s = s.stop(d.includes)
	s.layout = placement.New(nodes, s.layout.Settings())
	return s
}

// checkPushesWithout returns the reason why pushes would fail after a departure, or nil.
func (s Status) checkPushesWithout(d departure) error {
	runs := slices.ContainsFunc(d.Nodes, func(id model.NodeID) bool { return s.now.health[id].Serves })
	if runs || !d.Permanent {
		return s.explain(s.now.without(d).stop(isDrained).checkPushes(), d)
	}

	// Removing a dead node is often the first step of a repair, so pushes needn't work afterwards unless they do now.
	after := s.now.without(d)
	if err := after.checkPushes(); errors.Is(err, ErrWouldLoseQuorum) {
		return s.explain(err, d)
	}

	return s.explain(checkNoWorse(s.now, after), d)
}

// checkBucket returns ErrLastReplica unless every remaining node can read the bucket. The count of the replicas leaves
// out the blobs that the bucket has, although a departing node may cache the only copy that can be reached.
//
// It also keeps nodes from leaving for good while the bucket is paused, because another cluster may delete the objects.
func (s Status) checkBucket(d departure) error {
	for _, n := range s.Nodes {
		if n.Self && n.BucketPaused && d.Permanent {
			return fmt.Errorf("%w outside the paused bucket; run `pier storage bucket resume` first", ErrLastReplica)
		}
		if n.LacksBucket && !d.includes(n.Node) {
			return fmt.Errorf("%w while %s can't read the bucket; see `pier storage bucket show`", ErrLastReplica, n.label())
		}
	}
	return nil
}

// checkNoWorse returns an error if pushes work before a change but not after it. If pushes currently work without the
// drained nodes, they must also work without them after the change.
func checkNoWorse(before, after scenario) error {
	if before.checkPushes() != nil {
		// Pushes may still work through the nodes that are in doubt.
		before = before.atBest()
		after = after.atBest()
	}

	switch {
	case before.stop(isDrained).checkPushes() == nil:
		return after.stop(isDrained).checkPushes()
	case before.checkPushes() == nil:
		return after.checkPushes()
	}

	return nil
}

// checkPushes returns the reason why pushes fail in the scenario, or nil.
func (s scenario) checkPushes() error {
	if s.tolerance().Pushes >= 0 {
		return nil
	}

	s = s.reliable()
	voters, electing := s.layout.Voters(s.health)
	writable := slices.DeleteFunc(s.layout.Storing(), func(id model.NodeID) bool { return !s.health[id].Stores })

	switch {
	case electing <= voters/2:
		return fmt.Errorf("%w: %d of %s would be left, and a majority is %d",
			ErrWouldLoseQuorum, electing, english.Plural(voters, "voter", ""), voters/2+1)
	case s.layout.RefusesPushes():
		return fmt.Errorf("%w: too few storage nodes would remain; add a node with a capacity first", ErrWouldStopPushes)
	case len(writable) < s.layout.Quorum():
		return fmt.Errorf("%w: a push waits for %s, and only %s could store it", ErrWouldStopPushes,
			english.Plural(s.layout.Quorum(), "replica", ""), english.Plural(len(writable), "node", ""))
	}

	return fmt.Errorf("%w: a push waits for replicas in two zones, and only one zone could store it", ErrWouldStopPushes)
}

// explain appends to err the reasons why other nodes can't take over from the departing ones. It returns nil if err is
// nil.
func (s Status) explain(err error, d departure) error {
	obstacles := s.obstacles(d)
	if err == nil || len(obstacles) == 0 {
		return err
	}

	return fmt.Errorf("%w; %s", err, strings.Join(obstacles, "; "))
}

// obstacles says which of the other nodes can't take over from the departing ones, and why.
func (s Status) obstacles(d departure) []string {
	obstacles := s.linkProblems(d)
	for _, n := range s.Nodes {
		matters := n.Votes || n.Capacity > 0
		if obstacle := n.obstacle(); obstacle != "" && matters && !d.includes(n.Node) {
			obstacles = append(obstacles, n.label()+" "+obstacle)
		}
	}

	return obstacles
}

// obstacle says why the node can't take over work from a departing node, or returns "" if it can. The result is a
// phrase to put after the node's name, such as "has a full disk".
func (n NodeStatus) obstacle() string {
	switch {
	case n.Draining && n.WaitingFor != "":
		return "is being drained or removed, and counts as stopped"
	case n.Draining:
		return "is drained, and counts as stopped until `pier cluster undrain " + n.label() + "`"
	case n.fault() != "":
		return n.fault()
	case n.LowOnSpace || n.Displaced > 0 || n.MissingBytes > n.Room:
		return "has only " + units.FormatSize(n.Room) + " of free space"
	case n.FetchStalls:
		return "makes no progress with the layers that it has to fetch"
	}

	return ""
}

// CheckStop returns the reasons why pushes or pulls would fail if the given nodes stopped now. An empty result means
// that it is safe to stop them. Unlike Drain, CheckStop doesn't keep other nodes from being drained or removed, so the
// result may be out of date immediately. CheckStop returns ErrNodeUnknown if one of the nodes isn't a member.
func (m *membership) CheckStop(ctx context.Context, nodes []model.NodeID) (reasons []string, err error) {
	d := departure{Nodes: nodes}
	result, err := m.assess(ctx, d, replicaCheck{trustCensus: true})

	switch {
	case errors.Is(err, ErrNoQuorum), errors.Is(err, ErrBehind):
		return []string{err.Error()}, nil
	case err != nil:
		return nil, err
	case result.pushes != nil:
		return []string{result.pushes.Error()}, nil
	case result.pulls() != nil:
		reasons = append(reasons, result.pulls().Error())
		if result.stranded.Blobs > 0 {
			reasons = append(reasons, "`pier cluster drain` copies a node's last replicas to other nodes")
		}
		return append(reasons, result.status.obstacles(d)...), nil
	}

	return nil, nil
}

// AnnounceStop makes all members count this node as stopped when they decide whether another node may stop. The node
// keeps working. Nothing is written to the state, so this needs no quorum, and ends with the process.
func (n *node) AnnounceStop() { n.stopping.Store(true) }

// ShedsClients reports whether this node is drained, and another node can take its clients. It doesn't contact other
// nodes.
func (n *node) ShedsClients() bool { return n.recordOf(n.id).Draining && n.HasServingPeer() }

// HasServingPeer reports whether, according to the latest probes, another storage node works, and is neither drained
// nor stopping.
func (n *node) HasServingPeer() bool {
	return slices.ContainsFunc(n.Nodes(), func(peer model.Node) bool {
		if peer.ID == n.id || peer.Capacity == 0 || peer.Draining {
			return false
		}

		r, err := n.prober.lastReport(context.Background(), peer.ID)
		return err == nil && r.Member && !r.Halted && !r.Stopping
	})
}

package health

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/dustin/go-humanize/english"

	"pier/blobsync/placement"
	"pier/internal/model"
	"pier/internal/shell"
	"pier/internal/units"
)

// These errors reject an operation because it would make pushes or pulls fail. IsUnsafe matches all of them.
var (
	ErrWouldLoseQuorum = errors.New("the cluster would have no quorum")
	ErrWouldStopPushes = errors.New("pushes would fail")
	ErrLastReplica     = errors.New("some blobs would have no replica left")
)

// IsUnsafe reports whether err means that an operation was rejected because it would make pushes or pulls fail.
func IsUnsafe(err error) bool {
	return errors.Is(err, ErrWouldLoseQuorum) || errors.Is(err, ErrWouldStopPushes) || errors.Is(err, ErrLastReplica)
}

// Departure is a plan to stop or remove some nodes. Nodes send it to the leader as JSON.
type Departure struct {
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

func (d Departure) includes(n model.Node) bool { return slices.Contains(d.Nodes, n.ID) }

// IgnoringStalls returns a copy of the status whose decisions count on nodes even if their downloads stall.
func (s Status) IgnoringStalls() Status {
	s.ignoresStalls = true
	return s
}

// NeedsCensus reports whether a decision about a departure depends on Census. That is the case if a node's downloads
// stall, because only the census shows whether the node is to blame.
func (s Status) NeedsCensus() bool { return len(s.scenario().stalled) > 0 }

// CheckPushesWithout returns ErrWouldLoseQuorum or ErrWouldStopPushes if pushes would fail after a departure, and
// ErrLastReplica if the remaining nodes couldn't rely on the bucket. Drained nodes count as stopped, because a drained
// node may be shut down at any moment.
func (s Status) CheckPushesWithout(d Departure) error {
	if err := s.scenario().checkPushesWithout(d); err != nil {
		return s.Explain(err, d)
	}

	return s.checkBucket(d)
}

// CheckSettings returns ErrWouldStopPushes if pushes work now, but wouldn't with the given replication settings.
func (s Status) CheckSettings(settings model.Replication) error {
	after := s
	after.Settings = settings

	return s.Explain(checkNoWorse(s.scenario(), after.scenario()), Departure{})
}

// Remainder is the part of a cluster that can be relied on after a departure. It lacks the departing nodes, the drained
// and stopping ones, and one end of each broken link.
type Remainder struct {
	nodes    []NodeStatus
	scenario scenario
}

// After returns what would remain of the cluster after a departure.
func (s Status) After(d Departure) Remainder {
	return Remainder{nodes: s.Nodes, scenario: s.scenario().without(d).stop(isDrained).reliable()}
}

// Layout returns the placement of blobs after the departure.
func (r Remainder) Layout() *placement.Layout { return r.scenario.layout }

// Holders returns the storage nodes whose replicas count after the departure.
func (r Remainder) Holders() []model.NodeID {
	isGone := func(id model.NodeID) bool { return !r.scenario.health[id].Serves }
	return slices.DeleteFunc(r.scenario.layout.Storing(), isGone)
}

// KeepsAllBlobs reports whether a census for r.Layout proves that each blob has a replica on the remaining nodes. If it
// doesn't, unconfirmed names the remaining nodes that are still checking their disks.
func (r Remainder) KeepsAllBlobs(census placement.Census) (proven bool, unconfirmed []string) {
	r.scenario.census = census
	if r.scenario.tolerance().Pulls >= 0 {
		return true, nil
	}

	for _, n := range r.nodes {
		if r.scenario.health[n.ID].Serves && slices.Contains(census.Unconfirmed, n.ID) {
			unconfirmed = append(unconfirmed, n.label())
		}
	}

	return false, unconfirmed
}

func isDrained(n model.Node) bool { return n.Draining }

// without returns the scenario after a departure.
func (s scenario) without(d Departure) scenario {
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
func (s scenario) checkPushesWithout(d Departure) error {
	after := s.without(d)

	runs := slices.ContainsFunc(d.Nodes, func(id model.NodeID) bool { return s.health[id].Serves })
	if runs || !d.Permanent {
		return after.stop(isDrained).checkPushes()
	}

	// Removing a dead node is often the first step of a repair, so pushes needn't work afterwards unless they do now.
	if err := after.checkPushes(); errors.Is(err, ErrWouldLoseQuorum) {
		return err
	}

	return checkNoWorse(s, after)
}

// checkBucket returns ErrLastReplica unless every remaining node can read the bucket. The count of the replicas leaves
// out the blobs that the bucket has, although a departing node may cache the only copy that can be reached.
//
// It also keeps nodes from leaving for good while the bucket is paused, because another cluster may delete the objects.
func (s Status) checkBucket(d Departure) error {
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

// Explain appends to err the reasons why other nodes can't take over from the departing ones. It returns nil if err is
// nil.
func (s Status) Explain(err error, d Departure) error {
	obstacles := s.Obstacles(d)
	if err == nil || len(obstacles) == 0 {
		return err
	}

	return fmt.Errorf("%w; %s", err, strings.Join(obstacles, "; "))
}

// Obstacles says which of the other nodes can't take over from the departing ones, and why, in one sentence each.
func (s Status) Obstacles(d Departure) []string {
	obstacles := s.linkProblems(d)
	for _, n := range s.Nodes {
		matters := n.Votes || n.Capacity > 0
		if obstacle := s.obstacle(n); obstacle != "" && matters && !d.includes(n.Node) {
			obstacles = append(obstacles, n.label()+" "+obstacle)
		}
	}

	return obstacles
}

// obstacle says why a node can't take over work from a departing node, or returns "" if it can. The result is a
// phrase to put after the node's name, such as "has a full disk".
func (s Status) obstacle(n NodeStatus) string {
	switch {
	case n.Draining && s.WaitingFor(n.ID) != "":
		return "is being drained or removed, and counts as stopped"
	case n.Draining:
		return "is drained, and counts as stopped until `pier cluster undrain " + shell.Quote(n.label()) + "`"
	case n.fault() != "":
		return n.fault()
	case n.LowOnSpace || n.Displaced > 0 || n.MissingBytes > n.Room:
		return "has only " + units.FormatSize(n.Room) + " of free space"
	case n.FetchStalls:
		return "makes no progress with the layers that it has to fetch"
	}

	return ""
}

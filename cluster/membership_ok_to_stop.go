package cluster

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/dustin/go-humanize/english"

	"pier/blobsync/placement"
	"pier/cluster/health"
	"pier/internal/model"
)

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
	status   health.Status
	pushes   error // the result of CheckPushesWithout
	stranded placement.Stranded
	// unconfirmed names the nodes that must confirm their replicas before it is known whether pulls would work.
	unconfirmed []string
}

// pulls returns health.ErrLastReplica if pulls would fail, and another error if that isn't known yet.
func (a assessment) pulls() error {
	if len(a.unconfirmed) > 0 {
		return fmt.Errorf("the replicas on %s are not confirmed yet", english.WordSeries(a.unconfirmed, "and"))
	}

	if a.stranded.Blobs == 0 {
		return nil
	}

	return fmt.Errorf("%w: %d, such as %v", health.ErrLastReplica, a.stranded.Blobs, a.stranded.Examples)
}

// assess determines whether pushes and pulls would still work after a departure. CheckStop, Drain, Leave and Remove all
// base their decisions on it. It gathers the facts, and leaves the rules to package health.
//
// assess returns ErrNodeUnknown if a node isn't a member, and also fails if ReadIndex does.
func (m *membership) assess(ctx context.Context, d health.Departure, check replicaCheck) (assessment, error) {
	// Catch up first, because another node may have been drained a moment ago.
	if err := m.reads.readIndex(ctx); err != nil {
		return assessment{}, err
	}

	status := m.askMembers(ctx)
	for _, id := range d.Nodes {
		if status.Layout().Node(id).ID == "" {
			return assessment{}, fmt.Errorf("%w: %s", ErrNodeUnknown, id)
		}
	}

	if check.ignoreStalls {
		status = status.IgnoringStalls()
	}
	if status.NeedsCensus() {
		status.Census = m.replicas.Census(ctx, status.Layout(), status.Backlogs())
	}

	result := assessment{status: status, pushes: status.CheckPushesWithout(d)}
	if check.skip || (result.pushes != nil && !d.Force) {
		return result, ctx.Err()
	}

	after := status.After(d)
	if check.trustCensus {
		var proven bool
		proven, result.unconfirmed = after.KeepsAllBlobs(m.replicas.Census(ctx, after.Layout(), status.Backlogs()))

		// A node that is still checking its disk will soon know more than a scan of all blobs could find out now.
		if proven || len(result.unconfirmed) > 0 {
			return result, ctx.Err()
		}
	}

	plan := placement.Departure{Departing: d.Nodes, Remaining: after.Holders(), Verify: check.verify}
	if check.durable {
		plan.Successor = after.Layout()
	}

	var err error
	result.stranded, err = m.replicas.Stranded(ctx, plan)
	return result, err
}

// CheckStop returns the reasons why pushes or pulls would fail if the given nodes stopped now. An empty result means
// that it is safe to stop them. Unlike Drain, CheckStop doesn't keep other nodes from being drained or removed, so the
// result may be out of date immediately. CheckStop returns ErrNodeUnknown if one of the nodes isn't a member.
func (m *membership) CheckStop(ctx context.Context, nodes []model.NodeID) (reasons []string, err error) {
	d := health.Departure{Nodes: nodes}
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
		return append(reasons, result.status.Obstacles(d)...), nil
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

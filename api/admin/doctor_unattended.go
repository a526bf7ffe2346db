package admin

import (
	"cmp"
	"context"
	"net/http"
	"slices"
	"time"

	"pier/api/access/httpguard"
	"pier/api/client"
	"pier/internal/model"
	"pier/internal/peerrpc"
)

// latestTimeout is how long the status waits for the latest findings of other nodes.
const latestTimeout = time.Second

// coveredByStatus lists the checks whose problems the cluster's status reports by itself. An older finding of such a
// check could only repeat the status, or contradict it.
var coveredByStatus = []client.CheckName{
	client.QuorumCheck,
	client.PushesCheck,
	client.ReachCheck,
	client.RedundancyCheck,
	client.ReplicasCheck,
	client.ReplicationCheck,
	client.DiskCheck,
	client.DataDiskCheck,
	client.WritesCheck,
	client.StateCheck,
	client.VirtualIPCheck,
}

// Coverage selects the checks that run in the background.
type Coverage struct {
	// Cluster adds the other nodes and the cluster-wide checks to the checks of this node.
	Cluster bool
	// AllWarnings adds the checks that contact other services, or read all scan reports or whole repositories.
	AllWarnings bool
}

// Unattended runs the checks for the metrics, the log and the status. It returns the findings, and keeps them for
// Latest. It takes up to twelve seconds.
func (d Doctor) Unattended(ctx context.Context, coverage Coverage) []client.Finding {
	d.unattended = true
	d.brief = !coverage.AllWarnings

	findings := d.checkUnattended(ctx, coverage.Cluster)
	d.latest.Store(&findings)
	return findings
}

func (d Doctor) checkUnattended(ctx context.Context, wholeCluster bool) []client.Finding {
	ctx, cancel := context.WithTimeout(ctx, doctorTimeout)
	defer cancel()

	if wholeCluster {
		findings, err := d.findings(ctx, "", func(_ context.Context, status client.Status) client.Finding {
			return checkQuorumInStatus(status)
		})
		if err == nil {
			return findings
		}
	}

	return attributeTo(d.node.Name, d.diagnose(ctx).Findings)
}

// Latest returns the findings of the last call of Unattended, or nil before the first. The caller must not change them.
func (d Doctor) Latest() []client.Finding {
	if findings := d.latest.Load(); findings != nil {
		return *findings
	}
	return nil
}

func (d Doctor) latestForPeer(*http.Request) ([]client.Finding, error) {
	return problemsBeyondStatus(d.Latest()), nil
}

func (d Doctor) status(ctx context.Context, s *httpguard.Session, _ client.None) (client.Status, error) {
	status, err := d.cluster.Status(ctx)
	if err != nil {
		return client.Status{}, err
	}

	return WithFindings(status, s, d.Recent(ctx, status)), nil
}

// Recent returns the results of the background checks, and the work that is failing on any node now. It runs no
// checks, and leaves out the nodes that don't respond within a second.
func (d Doctor) Recent(ctx context.Context, status client.Status) []client.Finding {
	ctx, cancel := context.WithTimeout(ctx, latestTimeout)
	defer cancel()

	checked := make(chan []client.Finding, 1)
	go func() { checked <- d.latestWithLeader(ctx, status) }()

	failing := make([][]client.Finding, len(status.Nodes))
	peerrpc.Each(status.Nodes, func(i int, node client.NodeStatus) {
		if id := model.NodeID(node.ID); id != d.node.ID && node.State == "alive" {
			_ = d.node.RPC().Call(ctx, id, "/doctor/work", nil, &failing[i]) // A node that fails is left out.
		}
	})

	ofChecks := slices.DeleteFunc(slices.Clone(<-checked), client.Finding.IsFailingWork)
	return appendNew(ofChecks, append(d.failingWork(), slices.Concat(failing...)...))
}

// latestWithLeader returns this node's latest findings, followed by the problems that the leader has found elsewhere.
func (d Doctor) latestWithLeader(ctx context.Context, status client.Status) []client.Finding {
	own := d.Latest()
	leader := model.NodeID(status.Leader)
	if !status.Quorum || leader == "" || leader == d.node.ID {
		return own
	}

	var ofLeader []client.Finding
	if err := d.node.RPC().Call(ctx, leader, "/doctor/latest", nil, &ofLeader); err != nil {
		return own
	}

	// A former leader keeps checking the cluster until its problems have ended, so both nodes may have found the same.
	own = slices.DeleteFunc(slices.Clone(own), func(f client.Finding) bool {
		return f.IsOfCluster && slices.ContainsFunc(ofLeader, func(other client.Finding) bool {
			return other.Check == f.Check
		})
	})
	return appendNew(own, ofLeader)
}

// appendNew returns a copy of known, followed by those of more that don't repeat a node's check at the same level.
func appendNew(known, more []client.Finding) []client.Finding {
	all := slices.Clone(known)
	for _, finding := range more {
		isKnown := slices.ContainsFunc(known, func(f client.Finding) bool {
			return f.Node == finding.Node && f.Check == finding.Check && f.Level == finding.Level
		})
		if !isKnown && !slices.Contains(all, finding) {
			all = append(all, finding)
		}
	}
	return all
}

// WithFindings adds the problems among findings that the status doesn't show by itself. A caller who may not run
// `pier doctor` learns only whether any of them is critical.
func WithFindings(status client.Status, s *httpguard.Session, findings []client.Finding) client.Status {
	// The status names a misplaced address too, but its other fields don't show that clients fail without one.
	problems := slices.Concat(problemsBeyondStatus(findings), checkVirtualIPs(status))
	status.HasCriticalFinding = slices.ContainsFunc(problems, func(f client.Finding) bool { return f.Critical })
	status.Outage = !status.TakesPushes || status.LacksLayers || status.HasCriticalFinding

	if s.MayMonitor() {
		status.Findings = problemsBeyondStatus(findings)
	}
	return status
}

// problemsBeyondStatus returns the problems that the status doesn't report by itself, sorted by node name.
func problemsBeyondStatus(findings []client.Finding) []client.Finding {
	var problems []client.Finding
	for _, finding := range findings {
		isCovered := slices.Contains(coveredByStatus, finding.Check) && !finding.IsFailingWork()
		if finding.Level == client.LevelProblem && !isCovered {
			problems = append(problems, finding)
		}
	}

	slices.SortStableFunc(problems, func(x, y client.Finding) int { return cmp.Compare(x.Node, y.Node) })
	return problems
}

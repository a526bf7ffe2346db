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
)

// latestTimeout is how long the status waits for the leader's latest findings.
const latestTimeout = time.Second

// coveredByStatus lists the checks whose problems the cluster's status reports by itself. An older finding of such a
// check could only repeat the status, or contradict it.
var coveredByStatus = []string{
	"quorum", "pushes", "reach", "redundancy", "replicas", "replication", "disk", "data-disk", "writes", "state",
	"virtual-ip",
}

// Coverage selects the checks that run in the background.
type Coverage struct {
	// Cluster adds the other nodes and the cluster-wide checks to the checks of this node.
	Cluster bool
	// AllWarnings adds the checks that can only warn, and that contact other services or read all scan reports.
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

// Recent returns this node's latest findings, followed by the problems that the leader has found elsewhere. It runs no
// checks. If the leader doesn't respond, or runs version 0.4.0, the result has only this node's findings.
func (d Doctor) Recent(ctx context.Context, status client.Status) []client.Finding {
	own := d.Latest()
	leader := model.NodeID(status.Leader)
	if !status.Quorum || leader == "" || leader == d.node.ID {
		return own
	}

	ctx, cancel := context.WithTimeout(ctx, latestTimeout)
	defer cancel()

	var ofLeader []client.Finding
	if err := d.node.RPC().Call(ctx, leader, "/doctor/latest", nil, &ofLeader); err != nil {
		return own
	}

	isKnown := func(problem client.Finding) bool {
		return slices.ContainsFunc(own, func(f client.Finding) bool {
			return f.Node == problem.Node && f.Check == problem.Check && f.Level == problem.Level
		})
	}
	return slices.Concat(own, slices.DeleteFunc(ofLeader, isKnown))
}

// WithFindings adds the problems among findings that the status doesn't show by itself. A caller who may not run
// `pier doctor` learns only whether any of them is critical.
func WithFindings(status client.Status, s *httpguard.Session, findings []client.Finding) client.Status {
	// The status names a misplaced address too, but its other fields don't show that clients fail without one.
	problems := slices.Concat(problemsBeyondStatus(findings), checkVirtualIPs(status))
	status.HasCriticalFinding = slices.ContainsFunc(problems, func(f client.Finding) bool { return f.Critical })

	if s.MayMonitor() {
		status.Findings = problemsBeyondStatus(findings)
	}
	return status
}

// problemsBeyondStatus returns the problems that the status doesn't report by itself, sorted by node name.
func problemsBeyondStatus(findings []client.Finding) []client.Finding {
	var problems []client.Finding
	for _, finding := range findings {
		if finding.Level == client.LevelProblem && !slices.Contains(coveredByStatus, finding.Check) {
			problems = append(problems, finding)
		}
	}

	slices.SortStableFunc(problems, func(x, y client.Finding) int { return cmp.Compare(x.Node, y.Node) })
	return problems
}

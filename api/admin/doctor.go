package admin

import (
	"cmp"
	"context"
	"maps"
	"net/http"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"pier/api/access/httpguard"
	"pier/api/client"
	"pier/fsm"
	"pier/images"
	"pier/images/overview"
	"pier/internal/limits"
	"pier/internal/model"
)

const (
	// doctorTimeout is how long doctor waits for the findings of all nodes.
	doctorTimeout = 12 * time.Second

	// Clock skew between two nodes is a warning above clockWarning, and a problem above clockProblem. Skew affects the
	// audit log, certificates and tokens. Tokens tolerate up to 30 seconds.
	clockWarning = 5 * time.Second
	clockProblem = 25 * time.Second
)

// remoteInterval is how often the background checks log in to upstreams and identity providers. If a stored password is
// out of date, more frequent attempts could get the account locked. A problem is checked again after problemInterval,
// because the status shows it until then.
const (
	remoteInterval  = 15 * time.Minute
	problemInterval = 5 * time.Minute
)

// remoteFindings caches the most recent findings about upstreams and identity providers.
type remoteFindings struct {
	at    time.Time
	found []client.Finding
}

// Doctor runs the checks of `pier doctor`.
type Doctor struct {
	node         httpguard.Node
	state        *fsm.State
	access       *httpguard.Control
	cluster      Cluster
	upstreams    upstreams
	signers      signers
	inUse        inUse
	namespaces   namespaces
	webhooks     webhooks
	buckets      Buckets
	overview     *overview.Overview
	images       *images.Images
	checkSelf    func(context.Context) []client.Finding
	examineDisks func(context.Context)
	noChecks     bool                     // see Options.WithoutChecks
	shared       func() map[string]string // see Options.SharedSettings
	remote       *atomic.Pointer[remoteFindings]
	latest       *atomic.Pointer[[]client.Finding] // the result of the last call of Unattended
	causes       *atomic.Pointer[[]client.Finding] // see latestCauses
	untagged     *limits.Costly[map[string]untaggedInQuota]

	// The following fields are only ever set on a copy of the Doctor.

	// unattended is true if the checks run in the background, rather than for a user.
	unattended bool
	// brief omits the checks that contact other services, or read all scan reports or whole repositories.
	brief bool
}

func (d Doctor) routes() []route {
	return []route{
		callRoute(client.Diagnose, d.Findings),
		callRoute(client.GetStatus, d.status),
		peerRoute("/doctor", d.diagnoseForPeer),
		peerRoute("/doctor/latest", d.latestForPeer),
		peerRoute("/doctor/work", d.failingWorkForPeer),
	}
}

func (d Doctor) diagnoseForPeer(r *http.Request) (diagnosis, error) {
	d.unattended = r.URL.Query().Has("unattended")
	d.brief = r.URL.Query().Has("brief")
	return d.diagnose(r.Context()), nil
}

// diagnosis is a node's response to a peer that asks for its findings. It includes the node's time and shared settings,
// which the peer compares with its own.
type diagnosis struct {
	Now      time.Time         `json:"now"`
	Findings []client.Finding  `json:"findings"`
	Settings map[string]string `json:"settings"`
}

// diagnose runs the checks that concern only this node.
func (d Doctor) diagnose(ctx context.Context) diagnosis {
	if d.noChecks {
		return diagnosis{Now: d.access.Now(), Findings: d.failingWork()}
	}

	var ofBucket, ofCluster []client.Finding
	var checks sync.WaitGroup
	checks.Go(func() { ofBucket = d.buckets.checkNode(ctx, !d.unattended) })
	checks.Go(func() { ofCluster = d.checkClusterCauses(ctx) })

	// A full probe every minute would write too much.
	if !d.unattended {
		d.examineDisks(ctx)
	}

	remote := d.checkRemote(ctx)
	own := d.checkSelf(ctx)
	checks.Wait()

	findings := d.addFailingWork(slices.Concat(own, remote, ofBucket, d.checkRefusedPushes()), ofCluster)
	return diagnosis{Now: d.access.Now(), Findings: findings, Settings: d.shared()}
}

// checkRemote checks that this node can reach the upstreams and identity providers. Background checks reuse the
// previous findings for a while, and brief ones only follow up on a problem.
func (d Doctor) checkRemote(ctx context.Context) []client.Finding {
	cached := cmp.Or(d.remote.Load(), new(remoteFindings))
	hasProblem := slices.ContainsFunc(cached.found, func(f client.Finding) bool { return f.Level == client.LevelProblem })
	if d.brief && !hasProblem {
		return nil
	}

	maxAge := remoteInterval
	if hasProblem {
		maxAge = problemInterval
	}
	if d.unattended && time.Since(cached.at) < maxAge {
		return cached.found
	}

	var providerFindings, upstreamFindings []client.Finding
	var checks sync.WaitGroup
	checks.Go(func() { providerFindings = d.access.Diagnose(ctx) })
	checks.Go(func() { upstreamFindings = d.upstreams.checkReach(ctx) })
	checks.Wait()

	findings := slices.Concat(providerFindings, upstreamFindings)
	slices.SortFunc(findings, func(x, y client.Finding) int { return cmp.Compare(x.Check, y.Check) })

	d.remote.Store(&remoteFindings{at: time.Now(), found: findings})
	return findings
}

// Findings runs the checks on every node, adds the cluster-wide checks, and returns the findings sorted by node name.
// An unreachable node is reported as a finding; Findings fails only if the local state can't be read.
//
// A node that was removed from its cluster, or has not joined yet, checks only itself, because all other nodes would
// appear to be down.
func (d Doctor) Findings(ctx context.Context, s *httpguard.Session, _ client.None) ([]client.Finding, error) {
	return d.findings(ctx, s.Request.ID, func(ctx context.Context, _ client.Status) client.Finding {
		return checkQuorum(ctx, s)
	})
}

// findings checks the whole cluster for Findings and Unattended, which differ in their quorumCheck. requestID is only
// used in log messages.
func (d Doctor) findings(
	ctx context.Context, requestID string, quorumCheck func(context.Context, client.Status) client.Finding,
) ([]client.Finding, error) {
	ctx, cancel := context.WithTimeout(ctx, doctorTimeout)
	defer cancel()

	nodes, err := d.state.Nodes()
	if err != nil {
		return nil, err
	}

	status, err := d.cluster.Status(ctx) // Status fails on a node that was removed from its cluster.
	knowsMembers := len(status.Nodes) > 0 || len(nodes) > 0
	if err != nil || !knowsMembers {
		d.logFailure("checking only this node, which knows no members", "request", requestID, "err", err)
		return attributeTo(d.node.Name, d.diagnose(ctx).Findings), nil
	}

	// The checks that may have to wait for the network run concurrently.
	var checks sync.WaitGroup
	var local, quorum, rotation, syncRuns, hazards, scans, quotas, stricter []client.Finding
	checks.Go(func() { local = d.diagnose(ctx).Findings })

	// A halted node can't tell whether the others have a quorum.
	if d.state.Halted() == nil {
		checks.Go(func() { quorum = []client.Finding{quorumCheck(ctx, status)} })
	}

	if !d.brief {
		checks.Go(func() { rotation = d.checkRotation(ctx, requestID) })
		checks.Go(func() { hazards = d.buckets.checkHazards(ctx) })
		checks.Go(func() { syncRuns = d.upstreams.checkSyncRuns(ctx) })
		checks.Go(func() { scans = d.checkScans(ctx) })
		checks.Go(func() { quotas = d.checkQuotas() })
		checks.Go(func() { stricter = d.checkStricterPolicies(ctx) })
	}

	peers := make([][]client.Finding, len(nodes))
	for i, node := range nodes {
		if node.ID != d.node.ID {
			checks.Go(func() { peers[i] = d.checkPeer(ctx, requestID, node) })
		}
	}
	checks.Wait()

	ofCluster := slices.Concat(
		d.checkExpiry(),
		d.checkRenewals(),
		d.checkNamespaces(),
		d.checkBackup(),
		scans,
		quotas,
		quorum,
		checkPushes(status),
		[]client.Finding{checkVersions(nodes)},
		checkUpgrade(status),
		stricter,
		rotation,
		checkSilentMembers(status, nodes),
		checkSickNodes(status),
		checkVirtualIPs(status),
		checkPlacement(status),
		syncRuns,
		d.buckets.check(),
		hazards,
		d.upstreams.checkExcluded(),
		d.upstreams.checkAllowPatterns(),
		d.upstreams.rules.check(),
		d.upstreams.rules.checkTags(),
		d.signers.check(d.access),
		d.inUse.check(),
		d.webhooks.check(),
	)

	for i := range ofCluster {
		ofCluster[i].IsOfCluster = ofCluster[i].Node == ""
	}

	findings := attributeTo(d.node.Name, slices.Concat(slices.Concat(peers...), local, ofCluster))
	slices.SortStableFunc(findings, func(x, y client.Finding) int { return cmp.Compare(x.Node, y.Node) })
	return findings, nil
}

// checkPeer fetches the findings of another node, and compares that node's clock and settings with the local ones.
func (d Doctor) checkPeer(ctx context.Context, requestID string, node model.Node) []client.Finding {
	path := "/doctor"
	if d.unattended {
		path += "?unattended"
	}
	if d.brief {
		path += "&brief"
	}

	var peer diagnosis
	sent := d.access.Now()
	if err := d.node.RPC().Call(ctx, node.ID, path, nil, &peer); err != nil {
		d.logFailure("can't get a node's findings", "peer", node.ID, "request", requestID, "err", err)

		unreachable := client.Problem(client.ReachCheck,
			client.Textf("this node does not answer requests from %s: %s", d.node.Name, describeError(err)),
			client.Textf("check that the node is running, that its cluster port is open, "+
				"that its cluster-advertise address %s is correct, and that the network delivers large packets (MTU); "+
				"`pier cluster remove` removes a lost node", node.Cluster))
		return attributeTo(node.Name, []client.Finding{unreachable})
	}

	peer.Findings = append(peer.Findings, compareClocks(d.node.Name, peer.Now, sent, d.access.Now()))
	peer.Findings = append(peer.Findings, d.compareSettings(peer.Settings)...)
	return attributeTo(node.Name, peer.Findings)
}

// logFailure logs the cause of a failed check for the user who has asked for it. The background checks would repeat the
// line every minute.
func (d Doctor) logFailure(message string, attrs ...any) {
	if !d.unattended {
		d.node.Logger.Warn(message, attrs...)
	}
}

// compareSettings warns about settings that must be the same on all nodes, but have a different value on a peer.
func (d Doctor) compareSettings(peer map[string]string) []client.Finding {
	local := d.shared()

	var findings []client.Finding
	for _, name := range slices.Sorted(maps.Keys(local)) {
		value, ok := peer[name]
		if !ok || value == local[name] {
			continue
		}

		findings = append(findings, client.Warning(client.SettingsCheck,
			client.Textf("the setting %s is %s on this node, but on %s it is %s",
				name, value, d.node.Name, local[name]),
			"give all nodes the same value, and restart them one at a time"))
	}
	return findings
}

// attributeTo fills in the given node name on all findings that don't name a node yet, and returns the same slice.
func attributeTo(node string, findings []client.Finding) []client.Finding {
	for i := range findings {
		findings[i].Node = cmp.Or(findings[i].Node, node)
	}
	return findings
}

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

	"pier/api/access"
	"pier/api/client"
	"pier/fsm"
	"pier/internal/model"
)

const (
	doctorTimeout = 12 * time.Second // for the nodes' answers

	// Clocks matter for audit lines, tokens and certificates. Tokens tolerate 30 seconds.
	clockWarning = 5 * time.Second
	clockProblem = 25 * time.Second
)

// remoteInterval is how often checks for the metrics log in at upstreams and providers. More logins could lock an
// account with an outdated password.
const remoteInterval = 15 * time.Minute

// remoteFindings are the last findings about upstreams and providers.
type remoteFindings struct {
	at    time.Time
	found []client.Finding
}

// Doctor runs the checks of `pier doctor`.
type Doctor struct {
	node      access.Node
	state     *fsm.State
	access    *access.Control
	cluster   Cluster
	upstreams upstreams
	signers   signers
	inUse     inUse
	webhooks  webhooks
	checkSelf func(context.Context) []client.Finding
	shared    func() map[string]string // see Options.SharedSettings
	remote    *atomic.Pointer[remoteFindings]
	// unattended is set in the copy that checks for the metrics.
	unattended bool
}

func (d Doctor) routes() []route {
	return []route{
		callRoute(client.Diagnose, d.Findings),
		peerRoute("/doctor", func(r *http.Request) (diagnosis, error) {
			d := d
			d.unattended = r.URL.Query().Has("unattended")
			return d.diagnose(r.Context()), nil
		}),
	}
}

// diagnosis is a node's answer to a peer that asks for its findings.
type diagnosis struct {
	Now      time.Time         `json:"now"`
	Findings []client.Finding  `json:"findings"`
	Settings map[string]string `json:"settings"`
}

func (d Doctor) diagnose(ctx context.Context) diagnosis {
	remote := d.checkRemote(ctx)
	findings := append(d.checkSelf(ctx), remote...)
	return diagnosis{Now: d.access.Now(), Findings: findings, Settings: d.shared()}
}

// checkRemote checks that this node reaches the upstreams and providers.
func (d Doctor) checkRemote(ctx context.Context) []client.Finding {
	if last := d.remote.Load(); d.unattended && last != nil && time.Since(last.at) < remoteInterval {
		return last.found
	}
	var remote, upstreams []client.Finding
	var both sync.WaitGroup
	both.Go(func() { remote = d.access.Diagnose(ctx) })
	both.Go(func() { upstreams = d.upstreams.checkReach(ctx) })
	both.Wait()
	remote = append(remote, upstreams...)
	slices.SortFunc(remote, func(x, y client.Finding) int { return cmp.Compare(x.Check, y.Check) })
	d.remote.Store(&remoteFindings{at: time.Now(), found: remote})
	return remote
}

// Findings collects the findings of all nodes, and adds the checks that compare nodes. A node that was removed or
// has not joined yet returns only its own findings: to it, all others would seem to be down.
func (d Doctor) Findings(ctx context.Context, s *access.Session, _ client.None) ([]client.Finding, error) {
	return d.findings(ctx, s.Request.ID, func(ctx context.Context) []client.Finding {
		return []client.Finding{checkQuorum(ctx, s)}
	})
}

// Unattended returns findings for the metrics. All nodes check themselves, and the leader also compares them. It leaves
// out the check of the quorum, since a cluster without one has no leader.
func (d Doctor) Unattended(ctx context.Context, leads bool) []client.Finding {
	d.unattended = true
	if leads {
		if found, err := d.findings(ctx, "", func(context.Context) []client.Finding { return nil }); err == nil {
			return found
		}
	}
	ctx, cancel := context.WithTimeout(ctx, doctorTimeout)
	defer cancel()
	return attributeTo(d.node.Name, d.diagnose(ctx).Findings)
}

// findings is Findings for the request with an ID. It adds the findings of quorum.
func (d Doctor) findings(
	ctx context.Context, request string, quorum func(context.Context) []client.Finding,
) ([]client.Finding, error) {
	ctx, cancel := context.WithTimeout(ctx, doctorTimeout)
	defer cancel()
	nodes, err := d.state.Nodes()
	if err != nil {
		return nil, err
	}
	status, err := d.cluster.Status(ctx) // fails on a removed node
	if err != nil || len(status.Nodes)+len(nodes) == 0 {
		d.node.Logger.Warn("checking only this node, which knows no members", "request", request, "err", err)
		return attributeTo(d.node.Name, d.diagnose(ctx).Findings), nil
	}
	found := make([][]client.Finding, len(nodes)+4)
	own := found[len(nodes):]
	var all sync.WaitGroup
	all.Go(func() { own[0] = d.diagnose(ctx).Findings })
	all.Go(func() {
		own[1] = append(slices.Concat(d.checkExpiry(), d.checkBackup(), quorum(ctx)), checkVersions(nodes))
	})
	all.Go(func() {
		own[2] = slices.Concat(d.checkRotation(ctx, request), checkSilentMembers(status, nodes), checkPlacement(status))
	})
	all.Go(func() {
		own[3] = slices.Concat(d.upstreams.checkSyncRuns(ctx), d.signers.check(d.access), d.inUse.check(), d.webhooks.check())
	})
	for i, n := range nodes {
		if n.ID != d.node.ID {
			all.Go(func() { found[i] = d.checkPeer(ctx, request, n) })
		}
	}
	all.Wait()
	out := attributeTo(d.node.Name, slices.Concat(found...))
	slices.SortStableFunc(out, func(x, y client.Finding) int { return cmp.Compare(x.Node, y.Node) })
	return out, nil
}

// checkPeer gets the findings of another node and compares its clock.
func (d Doctor) checkPeer(ctx context.Context, request string, n model.Node) []client.Finding {
	asked := d.access.Now()
	path := "/doctor"
	if d.unattended {
		path += "?unattended"
	}
	var peer diagnosis
	if err := getFromPeer(ctx, d.node, n.ID, path, &peer); err != nil {
		d.node.Logger.Warn("can't get a node's findings", "peer", n.ID, "request", request, "err", err)
		peer.Findings = []client.Finding{client.Problem("reach",
			client.Textf("it does not answer the node %s", d.node.Name),
			client.Textf("check that it runs, that the cluster port is open, and that %s leads to it "+
				"(cluster-advertise); `pier cluster remove` removes a lost node", n.Cluster))}
	} else {
		peer.Findings = append(peer.Findings, compareClocks(d.node.Name, peer.Now, asked, d.access.Now()))
		peer.Findings = append(peer.Findings, d.compareSettings(peer.Settings)...)
	}
	return attributeTo(n.Name, peer.Findings)
}

// compareSettings finds the shared settings that have other values on another node.
func (d Doctor) compareSettings(other map[string]string) (out []client.Finding) {
	own := d.shared()
	for _, name := range slices.Sorted(maps.Keys(own)) {
		if value, ok := other[name]; ok && value != own[name] {
			out = append(out, client.Warning("settings",
				client.Textf("its setting %s is %s, and that of %s is %s", name, value, d.node.Name, own[name]),
				"give all nodes the same value, and restart them one at a time"))
		}
	}
	return out
}

// attributeTo sets the node of findings that have none.
func attributeTo(node string, found []client.Finding) []client.Finding {
	for i := range found {
		found[i].Node = cmp.Or(found[i].Node, node)
	}
	return found
}

package ui

import (
	"net/http"
	"net/url"
	"strconv"

	"pier/api/access/httpguard"
	"pier/api/admin"
	"pier/api/client"
	"pier/api/ui/html"
)

// clusterPage shows the health of the cluster, and lets administrators change replication settings and revoke invites.
type clusterPage struct{ *UI }

func (p clusterPage) route() {
	p.mux.Handle("GET /-/cluster", p.page(needs(httpguard.Status), p.nodes))
	p.mux.Handle("POST /-/cluster/invite/revoke", p.UI.submit(client.RevokeInvite, parseName))
	p.mux.Handle("POST /-/cluster/set", p.UI.submit(client.SetReplication, parseReplication))
}

// parseReplication reads the replication settings form. Zero is a valid setting, so a value that isn't a number becomes
// -1, which the admin API rejects.
func parseReplication(form url.Values) client.ReplicationRequest {
	number := func(field string) *int {
		value, err := strconv.Atoi(form.Get(field))
		if err != nil {
			return new(-1)
		}
		return &value
	}

	return client.ReplicationRequest{Replicas: number("replicas"), WriteQuorum: number("write-quorum")}
}

// nodes shows the Cluster page. Visitors with the monitor permission can also run the checks of `pier doctor` there.
func (p clusterPage) nodes(r *http.Request, s *httpguard.Session) (html.Body, error) {
	status, err := p.cfg.Status(r.Context())
	if err != nil {
		return nil, err
	}
	p.health.update(status)

	day := p.admin.History.Day(r.Context())
	page := html.Cluster{
		Status: status,
		Self:   string(p.cfg.ID),
		Day: &html.Day{
			Pushes:     day.Pushes[:],
			Pulls:      day.Pulls[:],
			DiskUse:    day.DiskUse[:],
			FullIn:     day.FullIn,
			FullNode:   day.FullNode,
			LastBackup: p.catalog.LastBackup(),
		},
		MayCheck:  s.MayMonitor(),
		MayChange: s.IsAdmin() && s.Stale == nil,
	}

	page.Bucket, _ = p.admin.Buckets.Describe() // The page must show the nodes even if the state is damaged.

	if page.MayChange {
		// Listing invites fails without a quorum. Ignore the error, because the page must still show the nodes.
		page.Invites, _ = admin.CallFromPage(p.admin, s.Request, r, client.ListInvites, client.None{})
	}

	page.Checked = page.MayCheck && r.URL.Query().Get("check") != ""
	if !page.Checked {
		page.Status = admin.WithFindings(status, s, p.admin.Doctor.Recent(r.Context(), status))
		page.Findings = client.MergeFindings(page.Status.Findings)
		return page, nil
	}

	findings, err := p.admin.Doctor.Findings(r.Context(), s, client.None{})
	if err != nil {
		return nil, err
	}

	for _, finding := range findings {
		if finding.Level == client.LevelOK {
			page.Passed++
		} else {
			page.Findings = append(page.Findings, finding)
		}
	}

	page.Findings = client.MergeFindings(page.Findings)
	page.Status = admin.WithFindings(status, s, findings)
	return page, nil
}

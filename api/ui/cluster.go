package ui

import (
	"net/http"
	"net/url"
	"strconv"

	"pier/api/access"
	"pier/api/admin"
	"pier/api/client"
	"pier/api/html"
)

// clusterPage shows the nodes.
type clusterPage struct{ *UI }

func (p clusterPage) route() {
	p.mux.Handle("GET /-/cluster", p.page(needs(access.Status), p.nodes))
	p.mux.Handle("POST /-/cluster/invite/revoke", submit(p.UI, client.RevokeInvite, parseName))
	p.mux.Handle("POST /-/cluster/set", submit(p.UI, client.SetReplication, parseReplication))
}

// parseReplication reads the form of the replication settings. A value that isn't a number becomes one that the call
// refuses, since 0 has a meaning.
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

// nodes shows the cluster. With the right monitor, visitors can also run the checks of `pier doctor`.
func (p clusterPage) nodes(r *http.Request, s *access.Session) (html.Body, error) {
	status, err := p.cfg.Status(r.Context())
	if err != nil {
		return nil, err
	}
	p.health.update(status)
	out := html.Cluster{Status: status, Self: string(p.cfg.ID)}
	day := p.admin.History.Day(r.Context())
	out.Day = &html.Day{
		Pushes: day.Pushes[:], Pulls: day.Pulls[:], DiskUse: day.DiskUse[:], FullIn: day.FullIn, FullNode: day.FullNode,
		LastBackup: p.state.LastBackup(),
	}
	out.MayCheck = s.MayMonitor()
	if s.IsAdmin() && s.Stale == nil {
		out.MayChange = true

		// The page must show the nodes even if this call fails, as it does without a majority.
		out.Invites, _ = admin.CallFromPage(p.admin, s.Request, r, client.ListInvites, client.None{})
	}
	if !out.MayCheck || r.URL.Query().Get("check") == "" {
		return out, nil
	}
	out.Checked = true
	found, err := p.admin.Doctor.Findings(r.Context(), s, client.None{})
	for _, f := range found {
		if f.Level == client.LevelOK {
			out.Passed++
			continue
		}
		out.Findings = append(out.Findings, f)
	}
	return out, err
}

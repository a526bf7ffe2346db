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
	p.health.note(status)
	out := p.describe(status)
	day := p.admin.History.Day(r.Context())
	out.Day = &html.Day{
		Pushes: day.Pushes[:], Pulls: day.Pulls[:], DiskUse: day.DiskUse[:], FullIn: day.FullIn, FullNode: day.FullNode,
		LastBackup: p.state.LastBackup(),
	}
	out.MayCheck = s.MayMonitor()
	if s.IsAdmin() && s.Stale == nil {
		out.Settings = (*html.Replication)(status.Settings)

		// The page must show the nodes even if this call fails, as it does without a majority.
		invites, _ := admin.CallFromPage(p.admin, s.Request, r, client.ListInvites, client.None{})
		for _, i := range invites {
			out.Invites = append(out.Invites, html.Invite{ID: i.ID, By: i.By, Expires: i.Expires})
		}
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
		out.Findings = append(out.Findings, html.Finding{Node: f.Node, Level: f.Level, Message: f.Message, Remedy: f.Remedy})
	}
	return out, err
}

func (p clusterPage) describe(s client.Status) html.Cluster {
	out := html.Cluster{
		TakesPushes: s.TakesPushes, CanFail: s.CanFail, LacksLayers: s.LacksLayers, PullsCanFail: s.PullsCanFail,
		RefusesPushes: s.RefusesPushes, MissingNodes: s.MissingNodes, OneCopy: s.HasOneCopy(),
		Room: s.Room, Replicas: s.Replicas, UsesCapacities: s.UsesCapacities(), Copying: (*html.Copying)(s.Copying),
		UnderReplicated: s.UnderReplicated, ReplicasUnknown: s.ReplicasUnknown,
	}
	for _, z := range s.Zones {
		out.Zones = append(out.Zones, html.Zone{Name: z.Name, PushesSurvive: z.PushesSurvive, PullsSurvive: z.PullsSurvive})
	}
	for _, n := range s.Nodes {
		out.Nodes = append(out.Nodes, html.Node{
			Name: n.Name, Address: n.API, Version: n.Version, State: stateOf(n), Leader: n.Role == "leader",
			Self: n.ID == string(p.cfg.ID), Missing: n.BlobsMissing, Free: n.DiskFree, Full: n.DiskFull, Started: n.Started,
			NotVoting: n.NotVoting, Zone: n.Zone, Capacity: n.Capacity, NeverVotes: n.NeverVotes,
			Blobs: n.Blobs, Displaced: n.Displaced, Cached: n.CacheBytes, WaitingFor: n.WaitingFor,
		})
	}
	return out
}

func stateOf(n client.NodeStatus) string {
	switch {
	case n.State == "left":
		return "left"
	case n.State != "alive":
		return "down"
	case n.DiskFault != "":
		return "fault"
	case n.NotVoting != "":
		return "not voting"
	case n.Draining:
		return "draining"
	case n.BlobsMissing > 0:
		return "behind"
	}
	return "up"
}

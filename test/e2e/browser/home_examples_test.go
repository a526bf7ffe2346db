//go:build e2e

package browser

import (
	"time"

	"pier/api/client"
	"pier/api/ui/html"
)

func groupOf(name string, rows ...html.Repository) html.RepositoryGroup {
	group := html.RepositoryGroup{Name: name, URL: "/" + name + "/", Rows: rows}
	for _, row := range rows {
		group.Add(row.Totals)
	}
	return group
}

func platformQuotas() []html.Quota {
	return []html.Quota{{Pattern: "platform/**", Used: 9 << 30, Limit: 50 << 30}}
}

func home() html.Repositories {
	rows := repositories()
	rows[0].Description = "The public API of the shop: orders, payments and search."
	rows[0].Images = html.ImageCounts{Scanned: 214, Critical: 2, High: 11}
	rows[1].Images = html.ImageCounts{Counting: true}
	rows[3].Visibility = html.VisibilityPublic
	rows[4].Images = html.ImageCounts{Scanned: 209}
	rows[6].Images = html.ImageCounts{Unscanned: 702}
	rows[12].Quotas = []html.Quota{{Used: 96 << 30, Limit: 95 << 30}}

	platform := groupOf("platform", rows[0], rows[4], rows[11])
	platform.Count = 23
	platform.Quotas = platformQuotas()

	nginx := html.Repository{
		Name: "docker.io/library/nginx", Visibility: html.VisibilityInternal,
		Totals: html.Totals{Count: 1, Tags: 4, Bytes: 280 * mega, Pushed: ago(time.Hour)},
		Newest: &html.Tag{Repository: "docker.io/library/nginx", Name: "1.29", Kind: html.KindImage, Pushed: ago(time.Hour)},
	}

	return html.Repositories{
		Totals: html.Totals{Count: 128, Tags: 9431, Bytes: 214 << 30},
		View:   html.ListView{Path: "/"}, Counting: true, First: 1, Last: 15, Total: 19, Next: "/?from=15",
		Local: []html.RepositoryGroup{
			platform, groupOf("web", rows[1], rows[6]), groupOf("charts", rows[3]), groupOf("research", rows[12]),
		},
		Mirrored: []html.RepositoryGroup{groupOf("docker.io", nginx)},
	}
}

// namespaceExamples returns example pages for the tabs of a namespace, as its owners see them.
func namespaceExamples() []example {
	policy := html.PolicyRow{Pattern: "platform/**", Rules: client.RulesOf(client.Policy{KeepLast: 20})}
	webhook := client.Webhook{
		Name: "argo", Host: "argocd.lan",
		WebhookSpec: client.WebhookSpec{Format: "harbor", Repositories: []string{"platform/**"}},
	}

	return []example{
		{"namespace-access", namespaceWith(platformAccess()), nil},
		{"namespace-policies", namespaceWith(html.Policies{MayChange: true, Rows: []html.PolicyRow{policy}}), nil},
		{"namespace-webhooks", namespaceWith(html.Webhooks{Rows: []client.Webhook{webhook}}), nil},
		{"namespace-signers", namespaceWith(html.Signers{MayChange: true}), nil},
		{"namespace-activity", namespaceWith(html.Activity{Events: activity().Events[:1], Older: "7"}), nil},
	}
}

func namespaceWith(tab html.Body) html.Namespace {
	return html.Namespace{Name: "platform", MayManage: true, Quotas: platformQuotas(), Content: tab}
}

func platformRepositories() html.Repositories {
	group := groupOf("platform", home().Local[0].Rows...)
	return html.Repositories{Totals: group.Totals, Rows: group.Rows, View: html.ListView{Path: "/platform/"}}
}

func platformAccess() html.NamespaceAccess {
	return html.NamespaceAccess{
		Access: access("robot"),
		Owners: []client.Grant{{Subject: "group:platform", Right: "owner", Pattern: "platform/**"}},
		Grants: []client.Grant{{Subject: "group:qa", Right: "pull", Pattern: "platform/api"}},
	}
}

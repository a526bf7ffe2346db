//go:build e2e

package browser

import (
	"pier/api/client"
	"pier/api/ui/html"
	"pier/internal/pattern"
)

// ownerExamples are the pages that concern groups and the owners of namespaces.
func ownerExamples() []example {
	hosts := []string{"*.ci.example.org", "argocd.lan:443"}
	owner := func(f *html.Frame) {
		f.Admin = false
		f.Owner = true
		f.Ownership = html.Ownership{Namespaces: []pattern.Namespace{"payments", "retail/web"}, AllowedHosts: hosts}
	}

	trust := client.TrustRule{
		Name: "payments-main", Robot: "payments-ci", Namespace: "payments", Issuer: "https://git.ci.example.org",
		Audience: "pier", Claims: []string{"project_path=payments/*", "ref=main"},
	}
	rules := html.Access{
		MayChange: true, Kind: "trust", Rights: client.RightNames[:5], TrustRules: []html.TrustRule{{TrustRule: trust}},
		Tabs: []html.Tab{
			{Kind: "robot", Title: "Robots", Count: 1},
			{Kind: "account", Title: "Other accounts", Count: 2},
			{Kind: "trust", Title: "Trust rules", Count: 1},
		},
	}

	group := html.Subject{
		Name: "group:payments", Title: "payments", Kind: "group", Members: []string{"jun", "mira"},
		Grants: []client.Grant{{Right: "owner", Pattern: "payments/**"}},
	}

	policy := html.PolicyForm{
		Pattern: "payments/**", Namespace: "payments", Exists: true,
		Retention: []html.ScopedRule{{Tags: "pr-*", Rules: client.RulesOf(client.Policy{KeepLast: 20})}},
		Others:    []html.PolicyRow{{Pattern: "**", Rules: client.RulesOf(client.Policy{Undo: "30d", Quota: 1 << 40})}},
	}

	return []example{
		{"group", html.SubjectPage{Subject: group, MayChange: true, Rights: client.RightNames}, nil},
		{"owner-limits", html.OwnerLimits{OwnerLimits: client.OwnerLimits{Hosts: hosts}, MayChange: true}, nil},
		{"namespaces", html.NamespaceList{MayChange: true, Rows: []client.Namespace{
			{Name: "payments", Owners: []string{"alice", "group:payments"}, Repositories: 12, Quota: 50 << 30, Used: 9 << 30},
			{Name: "retail/web", Owners: []string{"group:web"}},
		}}, nil},
		{"advice", html.Advice{}, advised},
		{"owner-access", rules, owner},
		{"owner-trust-form", html.TrustForm{TrustRequest: client.TrustRequest{Rule: trust}}, owner},
		{"owner-webhook-form", html.WebhookForm{New: true, Values: map[string]string{}}, owner},
		{"owner-policy", policy, owner},
		{"owner-retention", html.PolicyForm{Pattern: "payments/**", Namespace: "payments", Scoped: true}, owner},
	}
}

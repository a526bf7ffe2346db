//go:build e2e

package browser

import "pier/api/ui/html"

// emptyExamples returns example pages of a new registry that has no data yet.
func emptyExamples() []example {
	groups := access("group")
	groups.Subjects = nil

	return []example{
		{"empty-activity", html.Activity{}, nil},
		{"empty-allowlist", html.Allowlist{MayChange: true}, nil},
		{"empty-groups", groups, nil},
		{"empty-in-use", html.InUse{}, nil},
		{"empty-namespace", html.Namespace{Name: "shop", Content: html.Repositories{}}, nil},
		{"empty-namespaces", html.NamespaceList{MayChange: true}, nil},
		{"empty-policies", html.Policies{MayChange: true}, nil},
		{"empty-repository", html.Tags{Name: "shop/web", MayTag: true}, nil},
		{"empty-security", html.Security{Tab: "critical"}, nil},
		{"empty-signers", html.Signers{MayChange: true}, nil},
		{"empty-trash", html.Trash{}, nil},
		{"empty-upstreams", html.Upstreams{MayChange: true}, nil},
		{"empty-webhooks", html.Webhooks{}, nil},
	}
}

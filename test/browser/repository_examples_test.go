//go:build browser

package browser

import (
	"pier/api/client"
	"pier/api/html"
)

// repositoryExamples are the pages that change repositories and their policies.
func repositoryExamples() []example {
	rule := func(name, value string) client.Rule { return client.Rule{Name: name, Values: []string{value}} }
	rules := []client.Rule{rule("immutable", "v* 2.*"), rule("keep-last", "3")}
	images := []html.Selected{
		{Digest: digestOf("1"), Tags: []string{"2.13.9", "2.13", "stable"}},
		{Digest: digestOf("2"), Tags: []string{"feature-checkout-with-saved-cards-and-invoices-b3f0c2e"}},
	}
	return []example{
		{"namespace", namespaceWith(platformRepositories()), func(f *html.Frame) {
			f.Problem = html.Problem{Down: []string{"birch"}, Unwritable: []string{"fir"}}
			f.Notice = append(html.Say(html.Renamed, "web/api", "platform/api"), html.Say(html.RulesEnded, "immutable v*")...)
		}},
		{"delete-tags", html.Confirmation{Repository: "platform/api", Images: images, Back: "/"}, nil},
		{"purge", html.Confirmation{Repository: "platform/api", Images: images[:1], Back: "/", Purge: true}, nil},
		{"policies", html.Policies{MayChange: true, Rows: []html.PolicyRow{
			{
				Pattern: "**", Rules: []client.Rule{rule("undo", "30d"), rule("quota", "2.0 TiB")},
				Quota: &html.Quota{Used: 700 << 30, Mirrored: 40 << 30, Limit: 2 << 40},
			},
			{Pattern: "platform/**", Rules: rules},
		}}, nil},
		{"policy", html.PolicyForm{
			Pattern: "platform/**", Values: map[string]string{"keep-last": "3", "quota": "50 GiB", "sparse-indexes": "allowed"},
			Exists: true,
			Preview: &html.Preview{
				Changes: map[string]string{"keep-last": "3", "immutable": ""},
				PolicyEffect: client.PolicyEffect{
					RuleChange: client.RuleChange{Ended: rules[:1], Began: rules[1:]},
					Tags:       214, Deletes: 211,
					Inversions: []client.Inversion{{Repository: "platform/api", Deleted: "1.12", Kept: "1.9"}},
					Results: []client.PolicyResult{
						{Repository: "platform/api", Tag: "1.12", Pushed: ago(9 * day), Pulled: ago(2 * day)},
						{Repository: "platform/worker", Tag: images[1].Tags[0], Pushed: ago(30 * day)},
					},
				},
			},
		}, nil},
		{"policy-wrong", html.PolicyForm{
			Pattern: "web/**", Values: map[string]string{"quota": "much"},
			Failure: `quota "much": want a size above zero, such as 500GiB`,
		}, nil},
	}
}

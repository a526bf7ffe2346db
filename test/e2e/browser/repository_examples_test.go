//go:build e2e

package browser

import (
	"strconv"
	"time"

	"pier/api/client"
	"pier/api/ui/html"
	"pier/internal/pattern"
)

// repositoryTab returns one tab of a repository's page.
func repositoryTab(tab string) html.Tags {
	const readme = "# API\n\nRead the [runbook](https://example.org) **first**.\n\n    docker run platform/api\n\n" +
		"## Settings\n\n| Variable | Default |\n|---|--:|\n| `PORT` | 8080 |\n\n- Orders\n- Payments\n\n> Search is optional."

	return html.Tags{
		Name: "platform/api", Count: 214, Bytes: 3400 * mega, Pulled: ago(4 * time.Minute), Tags: tags(), Next: "?before=7",
		Description: "The public API of the shop: orders, payments and search.", HasBelow: true, MayDelete: true,
		Histories: []*html.History{history()}, Trash: []client.Deleted{{
			Repository: "platform/api", Tag: "2.13.5", Digest: digestOf("5"), Time: ago(3 * day), By: "mira",
		}},
		Tab: tab, MayManage: true, MayPush: true, MayChange: true, MayTag: true, Suggested: &tags()[0],
		Rollbacks: []html.Rollback{{Tag: "latest", To: history().Moves[1]}, {Tag: "stable", To: history().Moves[2]}},
		Texts:     client.RepositoryTexts{Description: "The public API of the shop", Readme: readme},
		Grants: []client.Grant{
			{Subject: "ci-deploy", Right: "push", Pattern: "platform/api"},
			{Subject: "group:platform", Right: "owner", Pattern: "platform/**"},
		},
		Visibility: html.VisibilityPrivate,
		Policy: html.Policy{
			Immutable: pattern.NewTagList("v*", "!v*-rc*"), SparseIndexes: true,
			Retention: []html.RetentionRule{
				{Tags: pattern.NewTagList("*"), KeepVersions: 10, KeepUsed: 30 * day, KeepTags: pattern.NewTagList("stable")},
				{Tags: pattern.NewTagList("pr-*"), KeepLast: 5},
			},
			Quotas: []html.Quota{{Pattern: "platform/**", Used: 9 << 30, Limit: 50 << 30}},
		},
	}
}

// untaggedTab returns a repository's page with one untagged image for each reason to keep it.
func untaggedTab() html.Tags {
	page := repositoryTab("untagged")
	page.Untagged.Next = digestOf("5")
	formerTags := []string{"latest", "feature-checkout-with-saved-cards-and-invoices-b3f0c2e", "", "", "stable"}

	for digit, reason := range []client.Reason{
		{KeptByRule: true}, {Until: ago(-9 * day)}, {Pinned: true}, {Cached: true},
		{InUse: []client.InUse{{Name: "production"}}},
	} {
		page.Untagged.Images = append(page.Untagged.Images, client.UntaggedImage{
			Digest: digestOf(strconv.Itoa(digit + 1)), Bytes: 84 * mega, Platforms: []string{"linux/amd64"},
			Pushed: ago(5 * day), By: "ci-deploy", Reasons: []client.Reason{reason},
			FormerTag: formerTags[digit], Since: ago(2 * day),
		})
	}
	return page
}

// repositoryExamples are the pages that change repositories and their policies.
func repositoryExamples() []example {
	rule := func(name, value string) client.Rule { return client.Rule{Name: name, Values: []string{value}} }
	rules := []client.Rule{rule("immutable", "v* 2.*"), rule("keep-last", "3")}
	images := []html.Selected{
		{Digest: digestOf("1"), Tags: []string{"2.13.9", "2.13", "stable"}},
		{Digest: digestOf("2"), Tags: []string{"feature-checkout-with-saved-cards-and-invoices-b3f0c2e"}},
	}

	var inUse client.Preview
	inUse.Add(client.Affected{Tag: "stable", InUse: []client.InUse{{Name: "production", Reported: ago(0)}}})

	settings := repositoryTab("settings")
	settings.Space = &html.Space{Reclaimable: 84 * mega, Untagged: 3400 * mega}

	earlier := client.Preview{Earlier: client.EarlierImages{Images: []string{"platform/api@" + digestOf("2")}}}

	return []example{
		{"namespace", namespaceWith(platformRepositories()), func(f *html.Frame) {
			f.Problem = html.Problem{Down: []string{"birch"}, Unwritable: []string{"fir"}}
			f.Notice = append(html.Say(html.Renamed, "web/api", "platform/api"), html.Say(html.RulesEnded, "immutable v*")...)
		}},
		{"repository-untagged", untaggedTab(), nil},
		{"delete-image", html.Confirmation{
			Repository: "platform/api", WholeImage: true, Images: []html.Selected{{Digest: digestOf("1")}}, Back: "/",
		}, nil},
		{"repository-readme", repositoryTab("readme"), nil},
		{"repository-edit", repositoryTab("edit"), nil},
		{"repository-history", repositoryTab("history"), nil},
		{"repository-access", repositoryTab("access"), nil},
		{"repository-settings", settings, nil},
		{"delete-tags", html.Confirmation{Repository: "platform/api", Images: images, Back: "/"}, nil},
		{"delete-in-use", html.Confirmation{Repository: "platform/api", Images: images, Back: "/", Preview: inUse}, nil},
		{"purge", html.Confirmation{
			Repository: "platform/api", Images: images[:1], Back: "/", Purge: true, Preview: earlier,
		}, nil},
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
		}, refused("GET", "rules", `quota "much": want a size above zero, such as 500GiB`)},
	}
}

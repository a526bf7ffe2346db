//go:build e2e

package browser

import (
	"time"

	"pier/api/client"
	"pier/api/ui/html"
	"pier/internal/pattern"
	"pier/test/kit/cosign"
)

// signerExamples are the pages about signatures, and about the images in use.
func signerExamples() []example {
	signer := func(name string, policies ...string) client.Signer {
		return client.Signer{
			Name: name, Keys: []string{cosign.NewKey().Public()},
			Fingerprints: []string{digestOf(name)[7:]}, Policies: policies,
		}
	}

	tags := []html.Tag{
		{Name: "1.4", Signed: html.Signed{Signers: []string{"checked", "release"}}, Attached: []string{"Signature"}},
		{Name: "1.3", Signed: html.Signed{UnknownKey: true}, Attached: []string{"Signature"}},
		{Name: "debug"},
	}
	for i := range tags {
		t := &tags[i]
		t.Repository, t.Kind, t.Digest, t.Bytes, t.Pushed = "prod/api", html.KindImage, digestOf(t.Name), 48<<20, ago(0)
	}

	return []example{
		{"signers", html.Signers{
			Rows: []client.Signer{signer("checked"), signer("release", "prod/**", "charts/**")}, MayChange: true,
		}, nil},
		{"allowlist", html.Allowlist{MayChange: true, Rows: []html.AllowlistRow{{
			MayRemove: true,
			AllowlistEntry: client.AllowlistEntry{
				AllowlistKey: client.AllowlistKey{ID: "CVE-2026-1234", Pattern: "payments/**", Namespace: "payments"},
				Reason:       "the parser is never called", Expires: "2027-03-01T00:00:00Z", By: "alice",
			},
		}}}, nil},
		{"in-use", html.InUse{MayChange: true, Lists: []html.InUseList{
			{
				Name: "prod", Reported: ago(0), Count: 2, MissingCount: 1, Missing: []string{"team/old@" + digestOf("old")},
				Images: []html.UsedImage{
					{Repository: "prod/api", Reference: ":1.4"}, {Repository: "prod/api", Reference: "@" + digestOf("1.4")},
				},
			},
			{
				Name: "staging", Reported: ago(72 * time.Hour), Old: true, Count: 87,
				Images: []html.UsedImage{{Repository: "prod/api", Reference: ":debug"}},
			},
		}}, nil},
		{"signed-tags", html.Tags{
			Name: "prod/api", Count: 3, Tags: tags,
			Policy: html.Policy{Signers: []string{"release"}, SignedTags: pattern.NewTagList("v*")},
		}, nil},
		{"signed-policy", html.PolicyForm{
			Pattern: "prod/**", Values: map[string]string{"signers": "release"},
			Preview: &html.Preview{
				Changes: map[string]string{"signers": "release"},
				PolicyEffect: client.PolicyEffect{
					RuleChange: client.RuleChange{Began: []client.Rule{{Name: "signers", Values: []string{"release"}}}},
					Tags:       41, Checked: 41, Blocks: 2,
					Unsigned: []client.UnsignedTag{
						{Repository: "prod/api", Tag: "1.3", Verification: client.Verification{UnknownKey: true}},
						{Repository: "prod/api", Tag: "debug"},
					},
				},
			},
		}, nil},
	}
}

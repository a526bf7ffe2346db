package retention

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"

	"pier/fsm"
	"pier/images/inspect"
	"pier/internal/oci"
	"pier/internal/pattern"
)

// mixedRepository is like repositoryWith, but an entry such as "chart:1.0" is another kind of artifact.
func mixedRepository(entries string) Repository {
	categories := map[string]inspect.Category{
		"chart":    {Type: "application/vnd.cncf.helm.config.v1+json"},
		"cache":    {Type: oci.TypeBuildCacheConfig},
		"spdx":     {Type: "text/spdx"},
		"odd":      {Type: "\x1b[2J"},
		"referrer": {Type: "text/spdx", IsAttached: true},
		"derived":  {IsAttached: true},
	}

	repo := repositoryWith(entries)
	for i, tag := range repo.Tags {
		if _, name, hasKind := strings.Cut(string(tag.Tag), ":"); hasKind {
			repo.Tags[i].Tag = oci.Tag(name)
		}
	}

	repo.CategoryOf = func(d digest.Digest) (inspect.Category, error) {
		kind, _, _ := strings.Cut(string(d), ":")
		if kind == "damaged" {
			return inspect.Category{}, errors.New("damaged")
		}
		return categories[kind], nil
	}
	return repo
}

func TestEachKindOfArtifactHasItsOwnCount(t *testing.T) {
	repo := mixedRepository("damaged:9.0 cache:8.0 cache:7.0 " +
		"chart:6.0 spdx:5.1 referrer:5.0 chart:4.0 derived:3.0 2.0 1.0")

	for _, rule := range []fsm.RetentionRule{{KeepLast: 1}, {KeepVersions: 1}, {KeepLast: 1, KeepAliases: true}} {
		rule.Tags = pattern.NewTagList("*")
		policy := fsm.Policy{Retention: []fsm.RetentionRule{rule}}

		if got, want := strings.Join(keptTags(repo, policy), " "), "9.0 8.0 6.0 5.1 5.0 3.0 2.0"; got != want {
			t.Errorf("the rule %+v keeps %s, want %s", rule, got, want)
		}
	}
}

// Each case checks the decision on the last tag.
func TestReasonsNameTheKindOfArtifact(t *testing.T) {
	last, versions := fsm.Policy{KeepLast: 2}, fsm.Policy{KeepVersions: 1}

	for _, test := range []struct {
		policy        fsm.Policy
		entries, want string
	}{
		{last, "chart:a", "keep: one of the 2 newest charts"},
		{last, "cache:c cache:b cache:a", "delete: not one of the 2 newest build caches"},
		{last, "spdx:a", `keep: one of the 2 newest artifacts of type "text/spdx"`},
		{last, "odd:a", `keep: one of the 2 newest artifacts of type "\x1b[2J"`},
		{last, "referrer:a", `keep: one of the 2 newest attached artifacts of type "text/spdx"`},
		{last, "derived:a", "keep: one of the 2 newest attached images"},
		{versions, "2.0 chart:1.0", "keep: the highest chart version"},
		{versions, "spdx:2.0 spdx:1.0", `delete: not the highest artifact version of type "text/spdx"`},
	} {
		if got := lastVerdict(mixedRepository(test.entries), test.policy); got != test.want {
			t.Errorf("the decision on the last of %q = %q, want %q", test.entries, got, test.want)
		}
	}
}

func TestImportedTagsShareAPlaceOnlyWithTheirOwnKind(t *testing.T) {
	repo := mixedRepository("chart:c b a")
	imported := time.Date(2025, time.March, 1, 0, 0, 0, 0, time.UTC).UnixMilli()
	repo.Tags[0].isCopy, repo.Tags[0].pushed = true, imported
	repo.Tags[2].isCopy, repo.Tags[2].pushed = true, imported

	if got, want := lastVerdict(repo, fsm.Policy{KeepLast: 1}), "delete: not the newest image"; got != want {
		t.Errorf("the decision on an image with the date of a chart = %q, want %q", got, want)
	}
}

func TestInversionsCompareVersionsOfOneKind(t *testing.T) {
	for entries, want := range map[string]string{
		"chart:4.0 chart:3.0 2.0 1.0":                "",
		"damaged:0.1 2.0 1.0":                        "",
		"chart:0.1 2.0 1.0":                          "",
		"chart:0.1 chart:0.2 2.0 1.0":                "0.2 0.1",
		"chart:0.1 chart:0.2 1.0 2.0":                "2.0 1.0",
		"chart:9.0 chart:8.0 1.0 2.0":                "2.0 1.0",
		"chart:1.5 chart:1.6 1.0=0.9 2.0 1.7 spdx:1": "2.0 1.0",
	} {
		repo := mixedRepository(entries)

		got := ""
		if higher, lower, found := FindInversion(repo, Decide(repo, fsm.Policy{KeepLast: 1})); found {
			got = fmt.Sprint(higher, " ", lower)
		}
		if got != want {
			t.Errorf("the inversion in %q = %q, want %q", entries, got, want)
		}
	}
}

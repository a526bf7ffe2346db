package repo

import (
	"go/ast"
	"go/constant"
	"go/parser"
	"go/token"
	"go/types"
	"os"
	"regexp"
	"strconv"
	"strings"
	"testing"

	"github.com/dustin/go-humanize"
)

// publishedLimits has, for each constant in each layer's limits.go, the text with which limits.md publishes it. #
// stands for the value, and … for any text within the row.
var publishedLimits = map[string]map[string]string{
	"api/access/auth/limits.go": {
		"MaxNamespaceDepth":  "| Namespaces | … at most # path segments",
		"MaxNamespaceRobots": "| Robots | # for each team",
		"MaxRobotSecrets":    "| Robots | … with # secrets",
		"MaxNamespaceGrants": "| Grants by owners | # for each team",
		"MaxNamespaceRules":  "| Trust rules | # for each team",
		"MaxClaims":          "| Trust rules | … with # claims",
		"MaxTeamRuleKeys":    "| Trust rules | … and # of keys",
		"MaxSharedWildcards": "| Single `*` in a team's grants… | # in total",
		"CallSlotsPerClient": "| Admin API calls | # of ",
		"CallSlots":          "| Admin API calls | … of # slots",
		"MaxEventStreams":    "| Event streams | … of #;",
	},
	"images/limits.go": {
		"MaxTags":              "| Tag, … | # in one push",
		"maxImageManifests":    "| Manifest or attachment, … | … an index may contain # of manifests",
		"maxDescription":       "| Description and README | … | # characters",
		"MaxTeamPatterns":      "| Tag patterns in a team's policy | # |",
		"maxTrusted":           "| Trusted VEX authors in a policy | # |",
		"MaxPerTeam":           "| Webhooks | # for each team…\n| Signers | # for each team",
		"MaxForAllTeams":       "| Webhooks | … and # for all teams…\n| Signers | … and # for all teams",
		"MaxTeamWebhookBytes":  "| Webhooks | … with # each",
		"maxSignerKeys":        "| Signers | … with # keys",
		"MaxInUse":             "| In-use lists | … with # tags and digests",
		"maxInUseLists":        "| In-use lists | …; # outside the teams",
		"maxNamespaceLists":    "| In-use lists of a team's robots | #, with",
		"maxNamespaceImages":   "| In-use lists of a team's robots | … with # tags",
		"inspectionsPerClient": "| Checks of scans and signatures | # at a time for new tags, and # for pulls",
	},
	"images/inspect/limits.go": {
		"MaxDepth":     "| Nested indexes | # levels",
		"MaxManifests": "| Manifests in one image | #,",
	},
	"fsm/limits.go": {
		"MaxTokens":               "| Personal tokens | # for each user",
		"MaxAllowlistEntries":     "| Allowlist entries | # unexpired",
		"MaxEvents":               "| Events | The latest #;",
		"MaxReadme":               "| Description and README | … and # |",
		"MaxLargeDocument":        "| In-use lists | … or #;",
		"MaxPolicyEdits":          "| Policies that one file… | # |",
		"MaxNamespacePolicies":    "| Policies | # for each team",
		"maxNamespacePolicyBytes": "| Policies | … with # and",
		"maxRetentionRules":       "| Policies | … and # retention rules",
		"maxRestrictedTags":       "| One deletion or purge | # tags",
		"maxTagsDeleted":          "| One deletion or purge | … or # for an administrator",
		"maxRestrictedParts":      "| One purge, … | # layers",
		"maxRestrictedMoves":      "| One purge, … and # entries",
	},
	"internal/pattern/limits.go": {
		"maxSegments":     "| The repository pattern of … | # path segments",
		"maxTotalSize":    "| The patterns in … | # characters in total",
		"maxFloatingSize": "| The patterns in … of which # may follow",
	},
}

func TestLimitsHaveThePublishedValues(t *testing.T) {
	page, err := os.ReadFile("../../docs/reference/limits.md")
	if err != nil {
		t.Fatal(err)
	}

	for file, texts := range publishedLimits {
		values := constantsIn(t, "../../"+file)
		if len(values) != len(texts) {
			t.Errorf("%s has %d constants, and publishedLimits %d; want a text for each", file, len(values), len(texts))
		}

		for name, text := range texts {
			expand := strings.NewReplacer("…", ".*", "#", "("+strings.Join(spellings(values[name]), "|")+")")
			if !regexp.MustCompile(expand.Replace(regexp.QuoteMeta(text))).Match(page) {
				t.Errorf("%s in %s is %d, want limits.md to have that value in %q", name, file, values[name], text)
			}
		}
	}
}

// spellings returns the ways in which the manual may write a number.
func spellings(value int64) []string {
	all := []string{humanize.Comma(value)}

	switch {
	case value == 3:
		all = append(all, "three")
	case value%(1<<20) == 0:
		all = append(all, strconv.FormatInt(value>>20, 10)+" MiB")
	case value%(1<<10) == 0:
		all = append(all, strconv.FormatInt(value>>10, 10)+" KiB")
	}
	return all
}

// constantsIn evaluates the constants of a file that has nothing else.
func constantsIn(t *testing.T, path string) map[string]int64 {
	files := token.NewFileSet()
	file, err := parser.ParseFile(files, path, nil, 0)
	if err != nil {
		t.Fatal(err)
	}

	checked, err := new(types.Config).Check(path, files, []*ast.File{file}, nil)
	if err != nil {
		t.Fatal(err)
	}

	values := map[string]int64{}
	for _, name := range checked.Scope().Names() {
		values[name], _ = constant.Int64Val(checked.Scope().Lookup(name).(*types.Const).Val())
	}
	return values
}

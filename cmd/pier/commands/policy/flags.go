package policy

import (
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"pier/api/client"
	"pier/cmd/pier/cli"
	"pier/internal/units"
)

// policyFlags holds the flags of `pier policy set` and `pier policy test`. Each flag sets one rule of the policy.
type policyFlags struct {
	client.Policy
	quota string
	scope policyScope
}

func (p *policyFlags) add(cmd *cobra.Command) {
	p.scope.add(cmd)

	flags := cmd.Flags()
	flags.StringVar(&p.Undo, "undo", "", "how long deleted images can be restored, such as 1d (default 14d)")
	flags.StringVar(&p.KeepUntagged, "keep-untagged", "",
		"how long to keep replaced images and those pushed by digest, such as 30d (default forever)")
	flags.StringSliceVar(&p.Immutable, "immutable", nil,
		"tags that can't be overwritten and that retention never deletes, such as 'v*'")
	flags.StringVar(&p.quota, "quota", "", "maximum total size of the matching repositories, such as 500GiB")
	flags.IntVar(&p.KeepLast, "keep-last", 0, "keep the tags of this many most recently pushed images")
	flags.IntVar(&p.KeepVersions, "keep-versions", 0,
		"keep this many of the highest release versions, going by tags such as 1.12 or v2.0.1")
	flags.StringVar(&p.KeepUsed, "keep-used", "", "keep tags that were pushed or pulled within this time, such as 30d")
	flags.StringSliceVar(&p.KeepTags, "keep-tags", nil, "keep the tags that match these patterns, such as 'release-*'")
	flags.BoolVar(&p.SparseIndexes, "sparse-indexes", false,
		"accept a multi-platform index even if some of its platforms are missing")
	flags.StringSliceVar(&p.Signers, "signers", nil, "serve only images that all these signers have signed")
	flags.StringSliceVar(&p.SignedTags, "signed-tags", nil, "tags that may point only at signed images, such as 'v*'")
	flags.StringSliceVar(&p.ScannedTags, "scanned-tags", nil, "tags that need a recent, complete scan, such as 'v*'")
	flags.StringVar(&p.FailOn, "fail-on", "",
		"lowest severity that --scanned-tags refuses: critical, high, medium, low or unknown")
	flags.BoolVar(&p.Fixable, "fixable", false, "with --scanned-tags, ignore the findings that have no fix")
	flags.BoolVar(&p.AllowUnknown, "allow-unknown", false,
		"with --scanned-tags, accept images that the scanner couldn't assess")
	flags.StringSliceVar(&p.Trust, "trust", nil,
		"with --scanned-tags, also honor the VEX statements of these accounts, or of upstream:NAME")
	flags.StringVar(&p.MaxScanAge, "max-scan-age", "", "how long a scan counts as recent, such as 3d (default 7d)")
	cli.AllowEmpty(flags, client.RuleNames...) // The request method refuses them, and points to `pier policy unset`.
}

// request returns the policy change that the flags ask for. A flag with an empty or zero value is an error, because an
// unset shell variable must not silently remove a rule.
func (p *policyFlags) request(cmd *cobra.Command, pattern string) (client.Policy, error) {
	p.Pattern = pattern

	// Accept lists that are separated by spaces too, as `pier policy ls` prints them. A tag can't contain a space.
	for _, list := range []*[]string{&p.Immutable, &p.KeepTags, &p.Signers, &p.SignedTags, &p.ScannedTags, &p.Trust} {
		*list = strings.Fields(strings.Join(*list, " "))
	}

	if p.quota != "" {
		n, err := units.ParseSizeLimit(p.quota)
		if err != nil {
			return p.Policy, cli.UsageError("--quota %s: want a size above zero, such as 500GiB", p.quota)
		}
		p.Quota = n
	}

	rules := client.RulesOf(p.Policy)
	for _, name := range client.RuleNames {
		hasValue := slices.ContainsFunc(rules, func(r client.Rule) bool { return r.Name == name })
		if hasValue || !cmd.Flags().Changed(name) {
			continue
		}

		// A flag such as --fixable=false can't be the result of an unset variable, so it does remove the rule.
		if cmd.Flags().Lookup(name).Value.Type() == "bool" {
			p.Unset = append(p.Unset, name)
			p.SwitchedOff = append(p.SwitchedOff, name)
			continue
		}

		return p.Policy, cli.UsageError("--%s can't be empty or zero; to remove the rule, run `pier policy unset '%s' %s`",
			name, pattern, name)
	}

	return p.scope.narrow(cmd, p.Policy)
}

const policyHelp = "PATTERN is a repository name, PREFIX/** or **.\n" +
	"A list of tag patterns can have exclusions: '*,!latest' is every tag except latest.\n\n" +
	"If several policies match a repository, each rule comes from the longest pattern that sets\n" +
	"it. All retention rules together count as one. Quotas are the exception: every matching\n" +
	"quota applies.\n\n" +
	"--keep-last, --keep-versions, --keep-used and --keep-tags define a retention rule for all tags,\n" +
	"or with --tags for some tags. A policy can have one rule for each value of --tags. Every hour,\n" +
	"Pier deletes the tags that a rule selects and no rule keeps. Deleted tags go to the trash, from\n" +
	"which you can restore them.\n\n" +
	"Images that a push has replaced, or that were pushed by digest, stay forever unless you set\n" +
	"--keep-untagged. Its time counts from that push or from the last pull, and is never shorter\n" +
	"than --undo. It doesn't apply to mirrored repositories.\n\n" +
	"The policies that an owner sets belong to the namespace. They can tighten the administrators'\n" +
	"quota, immutable, signature, scan, undo and keep-untagged rules, but never loosen them.\n\n" +
	"--keep-last orders images by push time, and --keep-versions by the version number in the tag.\n" +
	"Pre-releases such as 2.0-rc1 don't count as versions, and are kept as long as they are higher\n" +
	"than the lowest release that is kept. A tag with an unknown suffix, such as 2.0-next.1, never\n" +
	"displaces a release.\n\n" +
	"--signers takes names from `pier policy signer ls`. Callers with the push permission can still pull\n" +
	"unsigned images, because they must read an image to sign it.\n\n" +
	"--scanned-tags needs --fail-on. It is inherited and unset together with its options."

package policy

import (
	"strings"

	"github.com/spf13/cobra"

	"pier/api/client"
	"pier/cmd/pier/cli"
	"pier/internal/shell"
	"pier/internal/units"
)

// policyFlags holds the flags of `pier policy set` and `pier policy test`. Each flag sets one rule of the policy.
type policyFlags struct {
	client.Policy
	scope policyScope
}

func (p *policyFlags) add(cmd *cobra.Command) {
	p.scope.add(cmd)

	flags := cmd.Flags()
	for _, field := range p.Fields() {
		switch value := field.Value.(type) {
		case *string:
			flags.StringVar(value, field.Name, "", field.Help)
		case *[]string:
			flags.StringSliceVar(value, field.Name, nil, field.Help)
		case *bool:
			flags.BoolVar(value, field.Name, false, field.Help)
		case *int:
			flags.IntVar(value, field.Name, 0, field.Help)
		case *int64:
			flags.String(field.Name, "", field.Help) // The request method parses the size.
		}
	}
	cli.AllowEmpty(flags, client.RuleNames...) // The request method refuses them, and points to `pier policy unset`.
}

// request returns the policy change that the flags ask for. A flag with an empty or zero value is an error, because an
// unset shell variable must not silently remove a rule.
func (p *policyFlags) request(cmd *cobra.Command, pattern string) (client.Policy, error) {
	p.Pattern = pattern

	for _, field := range p.Fields() {
		flag := cmd.Flag(field.Name)
		if !flag.Changed {
			continue
		}

		if err := parseFlag(field, flag.Value.String()); err != nil {
			return p.Policy, err
		}
		if field.IsSet() {
			continue
		}

		// A flag such as --fixable=false can't be the result of an unset variable, so it does remove the rule.
		if _, isSwitch := field.Value.(*bool); isSwitch {
			p.Unset = append(p.Unset, field.Name)
			p.SwitchedOff = append(p.SwitchedOff, field.Name)
			continue
		}

		return p.Policy, cli.UsageError("--%s can't be empty or zero; to remove the rule, run `pier policy unset %s %s`",
			field.Name, shell.Quote(pattern), field.Name)
	}

	return p.scope.narrow(cmd, p.Policy)
}

// parseFlag completes the value of a rule whose flag has the given text.
func parseFlag(field client.RuleField, text string) error {
	// Accept lists that are separated by spaces too, as `pier policy ls` prints them. A tag can't contain a space.
	if list, isList := field.Value.(*[]string); isList {
		*list = strings.Fields(strings.Join(*list, " "))
	}

	if size, isSize := field.Value.(*int64); isSize && text != "" {
		bytes, err := units.ParseSizeLimit(text)
		if err != nil {
			return cli.UsageError("--%s %s: %w", field.Name, text, err)
		}
		*size = bytes
	}
	return nil
}

const policyHelp = "PATTERN is a repository name, PREFIX/** or **.\n" +
	"A list of tag patterns can have exclusions: '*,!latest' is every tag except latest.\n\n" +
	"If several policies match a repository, their protections add up: immutable tags, signers,\n" +
	"signed tags, gates, quotas and --keep-tags. Every other rule comes from the longest pattern\n" +
	"that sets it, with all retention rules counting as one. To take repositories out of a policy,\n" +
	"give that policy --except.\n\n" +
	"--keep-last, --keep-versions, --keep-used and --keep-tags define a retention rule for all tags,\n" +
	"or with --tags for some tags. A policy can have one rule for each value of --tags. Every hour,\n" +
	"Pier deletes the tags that a rule selects and no rule keeps. Deleted tags go to the trash, from\n" +
	"which you can restore them.\n\n" +
	"Images that a push has replaced, or that were pushed by digest, stay forever unless you set\n" +
	"--keep-untagged. Its time counts from that push or from the last pull, and is never shorter\n" +
	"than --undo. It doesn't apply to mirrored repositories.\n\n" +
	"The policies that an owner sets belong to the namespace. They can tighten the administrators'\n" +
	"--undo, --keep-untagged and --max-scan-age, but never loosen them.\n\n" +
	"--keep-last orders images by push time, and --keep-versions by the version number in the tag.\n" +
	"Both count each kind of artifact separately, so a chart or an SBOM never displaces an image.\n" +
	"Pre-releases such as 2.0-rc1 don't count as versions, and are kept as long as they are higher\n" +
	"than the lowest release that is kept. A tag with an unknown suffix, such as 2.0-next.1, never\n" +
	"displaces a release.\n\n" +
	"--signers takes names from `pier policy signer ls`. Tools whose account may push can still read\n" +
	"unsigned images, because they must read an image to sign it. Container runtimes can't.\n\n" +
	"--scanned-tags needs --fail-on. It is unset together with its options."

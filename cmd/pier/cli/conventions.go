package cli

import (
	"cmp"
	"errors"
	"net/http"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"pier/api/client"
)

// VerbAliases maps each standard verb to the other spellings that every noun accepts for it.
var VerbAliases = map[string][]string{
	"ls":   {"list"},
	"show": {"get", "describe", "inspect"},
	"add":  {"create"},
	"set":  {"update", "edit"},
	"rm":   {"remove", "delete"},
	"mv":   {"rename", "move"},
}

// StandardVerbs lists the commands that do the work of standard verbs under another name.
var StandardVerbs = map[string][]string{
	"pier access grant":          {"add"},
	"pier access revoke":         {"rm"},
	"pier audit ls":              {"show"},
	"pier storage bucket show":   {"ls"},
	"pier image tag":             {"add"},
	"pier cluster remove":        {"rm"},
	"pier cluster status":        {"ls", "show"},
	"pier cluster secret status": {"show"},
	"pier image in-use set":      {"add"},
	"pier policy set":            {"add"},
}

// flagSpellings lists the pairs of flag names that mean the same.
var flagSpellings = [][2]string{{"tag", "tags"}, {"user", "username"}, {"repository", "repo"}, {"expires", "ttl"}}

// InputCheckers lists the commands for which a value that the node rejects is an ordinary failure, because the value
// comes from a file, because the purpose of the command is to test it, or because the node objects to its own contents.
var InputCheckers = []string{
	"pier apply", "pier import", "pier backup restore", "pier user import", "pier robot trust test", "pier upstream test",
	"pier upstream rm",
}

// invalidValueCodes lists the error codes with which a node rejects a value in a request.
var invalidValueCodes = []string{"INVALID", "NAME_INVALID", "TAG_INVALID", "DIGEST_INVALID", "TOKEN_INVALID"}

// Finalize applies the conventions in docs/reference/conventions.md to a command and all its subcommands, so that a new
// command follows them without any code of its own.
func Finalize(cmd *cobra.Command) {
	cmd.Long = strings.TrimSpace(cmd.Short + ".\n\n" + cmd.Long)
	addQuiet(cmd)
	aliasFlags(cmd.Flags())
	cmd.Flags().VisitAll(useDecimal)
	cmd.PersistentFlags().VisitAll(useDecimal)

	if TakesOnlyCommands(cmd) {
		cmd.Args = rejectUnknownCommand
	}
	if cmd.Args != nil {
		cmd.Args = withUsageErrors(cmd.Args)
	}
	if cmd.RunE != nil && !slices.Contains(InputCheckers, cmd.CommandPath()) {
		cmd.RunE = withInvalidValues(cmd.RunE)
	}

	if cmd.HasParent() {
		addVerbs(cmd)
	}

	for _, sub := range cmd.Commands() {
		Finalize(sub)
	}
}

// TakesOnlyCommands reports whether any argument of cmd must be the name of a subcommand.
func TakesOnlyCommands(cmd *cobra.Command) bool {
	return cmd.HasSubCommands() && placeholder(cmd, 0) == ""
}

// Subcommand returns the subcommand with the given name or alias, or nil if there is none.
func Subcommand(parent *cobra.Command, name string) *cobra.Command {
	for _, sub := range parent.Commands() {
		if sub.Name() == name || sub.HasAlias(name) {
			return sub
		}
	}

	return nil
}

// addVerbs makes a noun accept the standard verbs and their aliases.
func addVerbs(noun *cobra.Command) {
	for _, sub := range noun.Commands() {
		addAliases(sub, StandardVerbs[sub.CommandPath()]...)
	}

	addShow(noun)

	for _, sub := range noun.Commands() {
		for _, verb := range append([]string{sub.Name()}, sub.Aliases...) {
			addAliases(sub, VerbAliases[verb]...)
		}
	}
}

// addAliases gives a command those of the names that its parent doesn't accept yet.
func addAliases(cmd *cobra.Command, names ...string) {
	for _, name := range names {
		if Subcommand(cmd.Parent(), name) == nil {
			cmd.Aliases = append(cmd.Aliases, name)
		}
	}
}

// aliasFlags lets a command that defines one flag of a pair in flagSpellings accept the other spelling too. The help
// shows only the spelling that the command defines.
func aliasFlags(flags *pflag.FlagSet) {
	aliases := map[string]string{}
	for _, pair := range flagSpellings {
		for i, name := range pair {
			if other := pair[1-i]; flags.Lookup(name) != nil && flags.Lookup(other) == nil {
				aliases[other] = name
			}
		}
	}

	flags.SetNormalizeFunc(func(_ *pflag.FlagSet, name string) pflag.NormalizedName {
		if defined, ok := aliases[name]; ok {
			name = defined
		}
		return pflag.NormalizedName(name)
	})
}

// checkFlagRules returns a usage error for missing and conflicting flags. Cobra would check them later, but its errors
// can't be told from those of the command.
func checkFlagRules(cmd *cobra.Command) error {
	if err := errors.Join(cmd.ValidateRequiredFlags(), cmd.ValidateFlagGroups()); err != nil {
		return UsageError("%w%s", err, SeeHelp)
	}
	return nil
}

// withInvalidValues wraps a command, so that an invalid value is a usage error even if only the node detects it.
func withInvalidValues(runCommand RunFunc) RunFunc {
	return func(cmd *cobra.Command, args []string) error {
		err := runCommand(cmd, args)
		if IsInvalidValue(err) {
			return UsageError("%w", err)
		}
		return err
	}
}

// IsInvalidValue reports whether a node has rejected a value. A field that an older node doesn't know isn't the user's
// mistake, and neither is status 400 from a proxy.
func IsInvalidValue(err error) bool {
	refusal, ok := errors.AsType[*client.Error](err)
	if !ok || refusal.Status != http.StatusBadRequest {
		return false
	}

	return slices.Contains(invalidValueCodes, refusal.Code) && !isUnknownField(err)
}

// SeeHelp ends a usage error that the help explains.
const SeeHelp = " (see --help)"

// withUsageErrors wraps an argument validator, and replaces cobra's errors with ones that show the correct usage.
func withUsageErrors(check cobra.PositionalArgs) cobra.PositionalArgs {
	return func(cmd *cobra.Command, args []string) error {
		err := check(cmd, args)
		if err == nil {
			return cmp.Or(checkFlagRules(cmd), checkArguments(cmd, args))
		}
		if _, ok := errors.AsType[*ExitError](err); ok {
			return err
		}

		if len(args) == 0 {
			return UsageError("missing arguments: %s%s", cmd.UseLine(), SeeHelp)
		}

		// In "--flag false", the parser takes "false" for an argument rather than for the flag's value.
		if last := args[len(args)-1]; last == "true" || last == "false" {
			return UsageError("wrong argument %q: join it to its flag, as in --flag=%s", last, last)
		}

		return UsageError("wrong arguments %q: %s%s", strings.Join(args, " "), cmd.UseLine(), SeeHelp)
	}
}

// Group makes cmd the parent of the given commands, and returns cmd. When run without a subcommand, cmd prints its
// help.
func Group(cmd *cobra.Command, commands ...*cobra.Command) *cobra.Command {
	cmd.AddCommand(commands...)
	cmd.RunE = func(cmd *cobra.Command, _ []string) error { return cmd.Help() }

	return cmd
}

// RequireVerb makes a noun exit with ExitUsage after it has printed its help. A script that leaves out the verb
// must not appear to have made a backup or a scan.
func RequireVerb(noun *cobra.Command) *cobra.Command {
	noun.RunE = func(cmd *cobra.Command, _ []string) error { return ExitUnless(false, ExitUsage, cmd.Help()) }
	return noun
}

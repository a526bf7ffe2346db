package cli

import (
	"slices"
	"strings"

	"github.com/spf13/cobra"
)

// Alias says what a top-level command of version 0.3.0 stands for today.
type Alias struct {
	// Command is the present spelling, without "pier".
	Command string
	// Verb is the subcommand that runs if the command line names none. It is empty for most commands.
	Verb string
}

// Aliases keeps the command lines of version 0.3.0 working. They are deprecated, so nothing that Pier ships uses them.
var Aliases = map[string]Alias{
	"acme":      {Command: "cluster acme"},
	"allowlist": {Command: "scan allowlist"},
	"audit":     {Command: "audit", Verb: "ls"},
	"backup":    {Command: "backup", Verb: "create"},
	"bucket":    {Command: "storage bucket", Verb: "show"},
	"ca":        {Command: "cluster ca"},
	"du":        {Command: "storage du"},
	"events":    {Command: "audit events"},
	"find":      {Command: "scan find"},
	"fsck":      {Command: "storage fsck"},
	"gc":        {Command: "storage gc"},
	"in-use":    {Command: "image in-use"},
	"inspect":   {Command: "image show"},
	"login":     {Command: "auth login"},
	"logout":    {Command: "auth logout"},
	"provider":  {Command: "access provider"},
	"restore":   {Command: "backup restore"},
	"rm":        {Command: "image rm"},
	"scan":      {Command: "scan", Verb: "run"},
	"scrub":     {Command: "storage scrub"},
	"signer":    {Command: "policy signer"},
	"tag":       {Command: "image"},
	"token":     {Command: "auth token", Verb: "print"},
	"verify":    {Command: "image verify"},
	"whoami":    {Command: "auth whoami"},
	"why":       {Command: "storage why"},
}

// ExpandAlias returns the arguments of a command line in their present spelling. Flags may precede the command.
// Shell completion knows only the present spellings.
func ExpandAlias(root *cobra.Command, args []string) []string {
	expanded, _ := expandAlias(root, args)
	return expanded
}

// Replacement returns the command to use instead of a deprecated command line, such as "pier auth login". It returns ""
// if the command line isn't deprecated.
func Replacement(root *cobra.Command, args []string) string {
	expanded, isAlias := expandAlias(root, args)
	cmd, _, _ := root.Find(expanded)

	if replacement, ok := Unlisted[cmd.CommandPath()]; ok {
		return replacement
	}
	if isAlias {
		return cmd.CommandPath()
	}
	return ""
}

// expandAlias is like ExpandAlias, and also reports whether the arguments have a spelling of version 0.3.0.
func expandAlias(root *cobra.Command, args []string) (expanded []string, isAlias bool) {
	words := skipFlags(root, args)
	if len(words) == 0 {
		return args, false
	}

	name := words[0]
	rest := slices.Concat(args[:len(args)-len(words)], words[1:])

	if name == "help" && len(rest) > 0 {
		return expandAlias(root, append(rest, "--help"))
	}

	alias, ok := Aliases[name]
	if !ok {
		return args, false
	}

	path := strings.Fields(alias.Command)
	noun, _, _ := root.Find(path)
	if verb := Subcommand(noun, alias.Verb); verb != nil && isImplied(verb, rest) {
		path = append(path, alias.Verb)
	}

	// A noun such as backup is still a command, and only leaving out its verb is deprecated.
	return slices.Concat(path, rest), !slices.Equal(path, []string{name})
}

// isImplied reports whether the arguments that follow a noun are meant for its default verb.
func isImplied(verb *cobra.Command, args []string) bool {
	takesArguments := placeholder(verb, 0) != ""

	words := skipFlags(verb, args)
	switch {
	case len(words) > 0:
		return takesArguments && Subcommand(verb.Parent(), words[0]) == nil
	case slices.Contains(args, "--help") || slices.Contains(args, "-h"):
		return false
	default:
		return len(args) > 0 || !takesArguments
	}
}

// skipFlags returns args from the first one that is neither a flag of cmd nor its value. It follows the rule by which
// cobra finds a subcommand: --name and -n take the next argument, unless they are known switches.
func skipFlags(cmd *cobra.Command, args []string) []string {
	for len(args) > 0 && strings.HasPrefix(args[0], "-") && strings.Trim(args[0], "-") != "" {
		name, isLong := strings.CutPrefix(args[0], "--")
		args = args[1:]

		flag := cmd.Flags().Lookup(name)
		if !isLong {
			flag = cmd.Flags().ShorthandLookup(name[1:2])
		}

		hasValue := strings.Contains(name, "=") || (!isLong && len(name) > 2)
		isSwitch := flag != nil && flag.NoOptDefVal != ""
		if !hasValue && !isSwitch && len(args) > 0 {
			args = args[1:]
		}
	}

	return args
}

// RequireVerb makes a noun exit with ExitUsage after it has printed its help. A script that runs `pier backup $TARGET`
// with an unset variable must not appear to succeed.
func RequireVerb(noun *cobra.Command) *cobra.Command {
	noun.RunE = func(cmd *cobra.Command, _ []string) error { return ExitUnless(false, ExitUsage, cmd.Help()) }
	return noun
}

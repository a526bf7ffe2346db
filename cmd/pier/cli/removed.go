package cli

import (
	"cmp"
	"slices"
	"strings"

	"github.com/spf13/cobra"
)

// successor says which command does the work of a top-level command of version 0.3.0.
type successor struct {
	// command is the present spelling, without "pier".
	command string
	// verb is the subcommand that used to run if the command line named none. It is empty for most commands.
	verb string
}

// movedCommands has the top-level commands of version 0.3.0 whose spelling has changed.
var movedCommands = map[string]successor{
	"acme":      {command: "cluster acme"},
	"allowlist": {command: "scan allowlist"},
	"audit":     {command: "audit", verb: "ls"},
	"backup":    {command: "backup", verb: "create"},
	"bucket":    {command: "storage bucket", verb: "show"},
	"ca":        {command: "cluster ca"},
	"du":        {command: "storage du"},
	"events":    {command: "audit events"},
	"find":      {command: "scan find"},
	"fsck":      {command: "storage fsck"},
	"gc":        {command: "storage gc"},
	"in-use":    {command: "image in-use"},
	"inspect":   {command: "image show"},
	"login":     {command: "auth login"},
	"logout":    {command: "auth logout"},
	"provider":  {command: "access provider"},
	"restore":   {command: "backup restore"},
	"rm":        {command: "image rm"},
	"scan":      {command: "scan", verb: "run"},
	"scrub":     {command: "storage scrub"},
	"signer":    {command: "policy signer"},
	"tag":       {command: "image"},
	"token":     {command: "auth token", verb: "print"},
	"verify":    {command: "image verify"},
	"whoami":    {command: "auth whoami"},
	"why":       {command: "storage why"},
}

// RemovedVerbs maps the subcommands that version 1.0 has removed to the commands that do their work or show as much.
var RemovedVerbs = map[string]string{
	"pier access show":         "pier access ls",
	"pier auth token show":     "pier auth token ls",
	"pier cluster ca install":  "pier setup",
	"pier cluster invite show": "pier cluster invite ls",
	"pier namespace show":      "pier namespace ls",
	"pier scan allowlist show": "pier scan allowlist ls",
	"pier user groups":         "pier group",
}

// CheckSpelling returns a usage error that names the replacement if version 1.0 has removed a command line's spelling.
// Version 0.6.0 still accepted these spellings, so scripts may contain them. Flags may precede the command.
func CheckSpelling(root *cobra.Command, args []string) error {
	if words := skipFlags(root, args); len(words) > 1 && words[0] == "help" {
		args = append(slices.Clone(words[1:]), "--help")
	}

	args, hasMoved := respell(root, args)
	cmd, rest, _ := root.Find(args)

	const format = "version 1.0 has removed this form of the command; use `%s`"
	if words := skipFlags(cmd, rest); len(words) > 0 {
		verb := cmp.Or(StandardVerb(words[0]), words[0])
		if replacement, ok := RemovedVerbs[cmd.CommandPath()+" "+verb]; ok {
			return UsageError(format, replacement)
		}
	}
	if hasMoved {
		return UsageError(format, cmd.CommandPath())
	}

	return nil
}

// respell replaces a top-level command of version 0.3.0 with its successor, and reports whether the arguments have
// changed.
func respell(root *cobra.Command, args []string) (_ []string, hasMoved bool) {
	words := skipFlags(root, args)
	if len(words) == 0 {
		return args, false
	}

	name := words[0]
	moved, ok := movedCommands[name]
	if !ok {
		return args, false
	}

	path := strings.Fields(moved.command)
	rest := slices.Concat(args[:len(args)-len(words)], words[1:])

	noun, _, _ := root.Find(path)
	if verb := Subcommand(noun, moved.verb); verb != nil && isImplied(verb, rest) {
		path = append(path, moved.verb)
	}

	// A noun such as backup is still a command, and only needs its verb now.
	return slices.Concat(path, rest), !slices.Equal(path, []string{name})
}

// isImplied reports whether the arguments that follow a noun are meant for the verb that used to be its default.
func isImplied(verb *cobra.Command, args []string) bool {
	takesArguments := placeholder(verb, 0) != ""

	words := skipFlags(verb, args)
	switch {
	case len(words) > 0:
		isVerb := Subcommand(verb.Parent(), words[0]) != nil || resemblesSubcommand(words[0])
		return takesArguments && !isVerb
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

package cli

import (
	"cmp"
	"errors"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"pier/cmd/pier/config"
)

// Synonyms maps commands that users know from similar tools to the pier commands to suggest instead. Keys use the
// singular and the standard verbs.
var Synonyms = map[string]string{
	"rmi": "image rm", "untag": "image rm", "purge": "image rm", "rm": "image rm", "mv": "repo mv",
	"prune": "storage gc", "cleanup": "storage gc", "garbage-collect": "storage gc",
	"df": "storage du", "usage": "storage du",
	"ls": "repo ls", "catalog": "repo ls", "repository": "repo", "repositories": "repo ls",
	"images": "image ls", "tags": "image ls", "search": "scan find",
	"undelete": "trash restore", "undo": "trash restore or image rollback",
	"rollback": "image rollback", "history": "image history",
	"info": "status", "node": "cluster", "nodes": "status", "log": "audit ls",
	"cache": "upstream", "mirror": "upstream", "proxy": "upstream", "sync": "upstream sync",
	"migrate": "import", "copy": "import", "load": "import", "save": "export",
	"retention": "policy", "quota": "policy", "policies": "policy", "sign": "policy signer", "signature": "policy signer",
	"team": "group", "tag": "image", "show": "image show", "project": "namespace",
	"grant": "access grant", "permission": "access", "role": "access", "account": "user", "passwd": "user password",
	"ldap": "access provider", "oidc": "access provider", "sso": "access provider",
	"hook": "webhook", "notification": "webhook",
	"start": "serve", "run": "serve", "cert": "cluster ca", "config": "apply",
	"install": "init", "bootstrap": "init", "join": "init or cluster join", "invite": "cluster invite",

	"cluster add": "cluster invite", "cluster node": "cluster status", "access check": "access explain",
	"repo tag": "image ls", "image restore": "trash restore", "image undo": "trash restore or image rollback",
	"repo restore": "trash restore", "repo undo": "trash restore", "repo undelete": "trash restore",
	"trash rm": "trash empty", "trash purge": "trash empty", "user passwd": "user password",
	"webhook disable": "webhook pause", "webhook enable": "webhook resume", "cluster init": "init",
	"auth status": "auth whoami", "image prune": "storage gc", "image scan": "scan run",
}

// flagSynonyms maps flags that users know from similar tools to the flags to suggest, if the command has one of them.
var flagSynonyms = map[string][]string{
	"all":      {"limit"},
	"force":    {"yes"},
	"format":   {"output"},
	"json":     {"output"},
	"host":     {"server"},
	"registry": {"server"},
	"p":        {"password-stdin", "password-file"},
	"preview":  {"dry-run"},
	"tail":     {"limit"},
	"token":    {"invite"},
	"watch":    {"follow"},

	"max-age":    {"keep-used"},
	"older-than": {"keep-used"},
}

// minAbbreviation is the length of the shortest word for which a similar name is suggested.
const minAbbreviation = 3

// FlagError turns an error in the flags into a usage error. For an unknown flag, it suggests the most similar one.
func FlagError(cmd *cobra.Command, err error) error {
	// After an unknown verb, the flags are parsed for the noun, which doesn't have them. The verb is the real mistake.
	if args := cmd.Flags().Args(); TakesOnlyCommands(cmd) && len(args) > 0 {
		return rejectUnknownCommand(cmd, args)
	}

	hint := ""
	if unknown, ok := errors.AsType[*pflag.NotExistError](err); ok {
		hint = suggestFlag(cmd, unknown.GetSpecifiedName())
	}

	return UsageError("%w%s%s", err, hint, SeeHelp)
}

// suggestFlag returns a suffix for the error about an unknown flag, or "" if it has no suggestion.
func suggestFlag(cmd *cobra.Command, typed string) string {
	isTagFlag := typed == "tag" || typed == "tags"
	if isTagFlag && strings.HasPrefix(placeholder(cmd, 0), "IMAGE") {
		return "; write the tag after the repository, as in REPOSITORY:TAG"
	}

	flags := cmd.Flags()
	for _, name := range flagSynonyms[typed] {
		if flags.Lookup(name) != nil {
			return suggest("--" + name)
		}
	}

	var known []string
	flags.VisitAll(func(f *pflag.Flag) {
		if !f.Hidden {
			known = append(known, "--"+f.Name)
		}
	})

	return suggestSimilar("--"+typed, known)
}

// rejectUnknownCommand validates the arguments of a parent command. Any argument that reaches the parent is an unknown
// subcommand, so the error suggests another one.
func rejectUnknownCommand(cmd *cobra.Command, args []string) error {
	if len(args) == 0 {
		return nil
	}

	return UsageError("unknown command %q for %q%s%s", args[0], cmd.CommandPath(), suggestCommand(cmd, args), SeeHelp)
}

// suggestCommand returns a suffix for the error about the unknown subcommand args[0], or "" if it has no suggestion.
func suggestCommand(parent *cobra.Command, args []string) string {
	typed := args[0]

	// Some tools put the verb first, as in "get users".
	if len(args) > 1 {
		noun := cmp.Or(Subcommand(parent, args[1]), Subcommand(parent, strings.TrimSuffix(args[1], "s")))
		if noun != nil && Subcommand(noun, typed) != nil {
			return suggest(noun.Name() + " " + typed)
		}
	}

	for _, word := range []string{typed, StandardVerb(typed), strings.TrimSuffix(typed, "s")} {
		if other, ok := Synonyms[strings.TrimPrefix(parent.CommandPath()+" "+word, "pier ")]; ok {
			return suggest(other)
		}
	}

	var names, aliases []string
	for _, sub := range parent.Commands() {
		if sub.IsAvailableCommand() {
			names = append(names, sub.Name())
			aliases = append(aliases, sub.Aliases...)
		}
	}

	// A standard verb that the noun lacks is no typing mistake, however much "set" looks like "get".
	hint := ""
	if StandardVerb(typed) == "" {
		isTyped := func(name string) bool { return name == typed }
		isMistyped := func(name string) bool { return len(typed) > minAbbreviation && differsByOneTypo(typed, name) }

		hint = cmp.Or(
			suggest(pathsTo(parent, isTyped)...),
			suggestSimilar(typed, slices.Concat(names, aliases)),
			suggest(pathsTo(parent, isMistyped)...),
		)
	}
	if hint == "" && parent.HasParent() && len(names) > 0 {
		return "; use one of " + strings.Join(names, ", ")
	}

	return hint
}

// pathsTo finds the commands with a matching name at any depth below parent, such as "auth login" for "login".
func pathsTo(parent *cobra.Command, matches func(name string) bool) []string {
	var paths []string
	for _, sub := range parent.Commands() {
		if matches(sub.Name()) && sub.IsAvailableCommand() {
			paths = append(paths, sub.Name())
		}
		for _, path := range pathsTo(sub, matches) {
			paths = append(paths, sub.Name()+" "+path)
		}
	}

	return paths
}

// StandardVerb returns the standard verb that a word stands for, or "" if there is none.
func StandardVerb(word string) string {
	for verb, aliases := range VerbAliases {
		if word == verb || slices.Contains(aliases, word) {
			return verb
		}
	}

	return ""
}

// suggestSimilar suggests the known names that begin with what the user has typed, or else corrects a typing mistake.
func suggestSimilar(typed string, known []string) string {
	if len(strings.TrimLeft(typed, "-")) < minAbbreviation {
		return ""
	}

	longer := slices.DeleteFunc(slices.Clone(known), func(name string) bool { return !strings.HasPrefix(name, typed) })
	if len(longer) > 0 {
		return suggest(longer...)
	}

	return config.DidYouMean(typed, known)
}

// suggest returns the suffix of an error that offers the names as alternatives, or "" if there are none.
func suggest(names ...string) string {
	if len(names) == 0 {
		return ""
	}
	return "; did you mean " + strings.Join(names, " or ") + "?"
}

package cli

import (
	"context"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"pier/api/client"
	"pier/internal/pattern"
)

const (
	// completionTimeout is how long a shell completion waits for the node.
	completionTimeout = 3 * time.Second
	// MaxCompletedTags is the maximum number of tags to offer as completions. The most recently pushed tags are chosen.
	MaxCompletedTags = 5000
)

// Completions maps a placeholder in the usage lines of a noun's commands, such as NAME, to a function that returns its
// possible values. The values need not begin with what the user has typed.
type Completions map[string]func(s *Session, typed string) []string

// addCompletion lets shells complete the arguments of a command and its subcommands with names from the registry.
func (s *Session) addCompletion(cmd *cobra.Command) {
	for _, sub := range cmd.Commands() {
		s.addCompletion(sub)
	}

	if cmd.ValidArgsFunction == nil {
		cmd.ValidArgsFunction = func(cmd *cobra.Command, args []string, typed string) ([]string, cobra.ShellCompDirective) {
			return s.complete(cmd, placeholder(cmd, len(args)), typed)
		}
	}

	for flag, kind := range map[string]string{"repository": "REPOSITORY", "user": "ACCOUNT"} {
		// Cobra would first merge the flags of all parents, which adds up over all commands at each start.
		if cmd.Flags().Lookup(flag) == nil && cmd.PersistentFlags().Lookup(flag) == nil {
			continue
		}

		complete := func(cmd *cobra.Command, _ []string, typed string) ([]string, cobra.ShellCompDirective) {
			return s.complete(cmd, kind, typed)
		}

		// Registration fails harmlessly if the flag already has a completion.
		_ = cmd.RegisterFlagCompletionFunc(flag, complete)
	}
}

// complete returns the sorted completions for what the user has typed. kind is the argument's placeholder in the usage
// line, such as REPOSITORY. Errors only result in fewer completions, because a shell has no place to show them.
func (s *Session) complete(cmd *cobra.Command, kind, typed string) ([]string, cobra.ShellCompDirective) {
	if kind == "TARGET" {
		return nil, cobra.ShellCompDirectiveDefault
	}

	s.Cmd = cmd
	if err := s.chooseNode(); err != nil {
		return nil, cobra.ShellCompDirectiveNoFileComp
	}

	ctx, cancel := context.WithTimeout(cmd.Context(), completionTimeout)
	defer cancel()
	cmd.SetContext(ctx)

	names, directive := s.candidates(kind, typed)
	names = slices.DeleteFunc(names, func(name string) bool { return !strings.HasPrefix(name, typed) })
	slices.Sort(names)

	return slices.Compact(names), directive
}

// candidates returns the possible values for an argument of the given kind. The result may include values that don't
// begin with what the user has typed.
func (s *Session) candidates(kind, typed string) ([]string, cobra.ShellCompDirective) {
	const noFiles = cobra.ShellCompDirectiveNoFileComp

	if own, ok := s.Completions[kind]; ok {
		return own(s, typed), noFiles
	}

	switch kind {
	case "IMAGE", "REPOSITORY:TAG":
		if strings.Contains(typed, ":") {
			return s.tagNames(ParseImage(typed).Repo), noFiles
		}

		// The tag follows directly after the colon, so the shell must not add a space.
		return s.RepositoryNames(typed, ":"), noFiles | cobra.ShellCompDirectiveNoSpace
	case "REPOSITORY", "PATTERN":
		return s.RepositoryNames(typed, ""), noFiles
	case "SUBJECT", "ACCOUNT", "GROUP":
		return s.AccountNames(kind), noFiles
	case "PERMISSION":
		return slices.Clone(client.RightNames), noFiles
	case "RULE":
		return slices.Clone(client.RuleNames), noFiles
	}

	return nil, noFiles
}

func (s *Session) tagNames(repo string) (names []string) {
	tags, _, _ := s.Tags(client.TagsRequest{Repository: repo, Fold: true}, MaxCompletedTags)
	for _, t := range tags {
		names = append(names, repo+":"+t.Name)
	}

	return names
}

// RepositoryNames returns the repository names that begin with typed, and appends the suffix to each.
func (s *Session) RepositoryNames(typed, suffix string) (names []string) {
	repos, _ := s.Repositories(typed+pattern.All, false)
	for _, r := range repos {
		names = append(names, r.Name+suffix)
	}

	return names
}

// AccountNames returns the names of accounts or groups. kind is "user", "robot", "ACCOUNT" for both of these, "GROUP",
// or "SUBJECT" for everything that can receive a grant.
func (s *Session) AccountNames(kind string) (names []string) {
	access, _ := s.Call(client.ListAccess, client.None{})

	for _, p := range access.Principals {
		if kind == p.Kind || kind == "ACCOUNT" || kind == "SUBJECT" {
			names = append(names, p.Name)
		}

		for _, group := range p.Groups {
			switch kind {
			case "GROUP":
				names = append(names, group)
			case "SUBJECT":
				names = append(names, "group:"+group)
			}
		}
	}

	if kind == "SUBJECT" {
		names = append(names, "anonymous", "authenticated")
		for _, g := range access.Grants {
			names = append(names, g.Subject)
		}
	}

	return names
}

// CompleteEventTypes lets shells complete the --type flag.
func CompleteEventTypes(cmd *cobra.Command) {
	CompleteFlag(cmd, "type", append([]string{"all"}, client.EventTypes...)...)
}

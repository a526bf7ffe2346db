package main

import (
	"context"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"pier/api/client"
)

const (
	completionTimeout = 3 * time.Second
	maxCompletedTags  = 5000 // the newest ones
)

// addCompletion lets shells complete the arguments of a command and its subcommands with names from the registry.
func (o *controlOptions) addCompletion(cmd *cobra.Command) {
	for _, sub := range cmd.Commands() {
		o.addCompletion(sub)
	}
	if cmd.ValidArgsFunction == nil {
		cmd.ValidArgsFunction = func(cmd *cobra.Command, args []string, typed string) ([]string, cobra.ShellCompDirective) {
			return o.complete(cmd, placeholder(cmd, len(args)), typed)
		}
	}
	for flag, kind := range map[string]string{"repository": "REPOSITORY", "user": "ACCOUNT"} {
		// This fails for a command without the flag, which then has nothing to complete.
		_ = cmd.RegisterFlagCompletionFunc(flag,
			func(cmd *cobra.Command, _ []string, typed string) ([]string, cobra.ShellCompDirective) {
				return o.complete(cmd, kind, typed)
			})
	}
}

// complete returns the names of a kind that begin with typed. The kind is a placeholder. After an error it returns no
// names, since a shell has no place for a message.
func (o *controlOptions) complete(cmd *cobra.Command, kind, typed string) ([]string, cobra.ShellCompDirective) {
	if kind == "TARGET" {
		return nil, cobra.ShellCompDirectiveDefault
	}
	directive := cobra.ShellCompDirectiveNoFileComp
	if o.chooseNode(cmd) != nil {
		return nil, directive
	}
	ctx, cancel := context.WithTimeout(cmd.Context(), completionTimeout)
	defer cancel()
	cmd.SetContext(ctx)
	var names []string
	switch group := cmd.Parent().Name(); {
	case group == "webhook" && kind == "NAME":
		names = o.webhookNames(cmd)
	case group == "upstream" && kind != "":
		names = o.upstreamArguments(cmd, kind)
	case kind == "IMAGE" && group == "trash":
		deleted, _ := o.trash(cmd, "")
		for _, d := range deleted {
			names = append(names, image{d.Repository, d.Tag, d.Digest}.String())
		}
	case (kind == "IMAGE" || kind == "REPOSITORY:TAG") && strings.Contains(typed, ":"):
		repo := parseImage(typed).repo
		tags, _, _ := o.tags(cmd, client.ListRequest{Repository: repo, Fold: true}, maxCompletedTags)
		for _, t := range tags {
			names = append(names, repo+":"+t.Name)
		}
	case kind == "IMAGE" || kind == "REPOSITORY:TAG":
		names, directive = o.repositoryNames(cmd, typed, ":"), directive|cobra.ShellCompDirectiveNoSpace
	case kind == "PATTERN" && group == "policy":
		policies, _ := callAPI(cmd, o, client.ListPolicies, client.None{})
		for _, p := range policies {
			names = append(names, p.Pattern)
		}
		fallthrough
	case kind == "REPOSITORY" || kind == "PATTERN":
		names = append(names, o.repositoryNames(cmd, typed, "")...)
	case kind == "NAME" && (group == "user" || group == "robot") && cmd.Name() != "add":
		names = o.accountNames(cmd, group)
	case kind == "SUBJECT" || kind == "ACCOUNT" || kind == "GROUP":
		names = o.accountNames(cmd, kind)
	case kind == "RIGHT":
		names = slices.Clone(client.RightNames)
	case kind == "RULE":
		names = slices.Clone(client.RuleNames)
	}
	names = slices.DeleteFunc(names, func(name string) bool { return !strings.HasPrefix(name, typed) })
	slices.Sort(names)
	return slices.Compact(names), directive
}

// repositoryNames returns the repositories that begin with typed, each with the suffix.
func (o *controlOptions) repositoryNames(cmd *cobra.Command, typed, suffix string) (names []string) {
	repos, _ := o.repositories(cmd, typed+"**", false)
	for _, r := range repos {
		names = append(names, r.Name+suffix)
	}
	return names
}

// accountNames returns the names of a kind: user, robot, ACCOUNT for both, GROUP, or SUBJECT for all that a grant can
// name.
func (o *controlOptions) accountNames(cmd *cobra.Command, kind string) (names []string) {
	access, _ := callAPI(cmd, o, client.ListAccess, client.None{})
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

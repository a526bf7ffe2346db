package main

import (
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"pier/api/client"
	"pier/internal/units"
)

// findAccount returns a user or a robot, and the grants that name it.
func (o *controlOptions) findAccount(cmd *cobra.Command, kind, name string) (client.Principal, []client.Grant, error) {
	access, err := callAPI(cmd, o, client.ListAccess, client.None{})
	if err != nil {
		return client.Principal{}, nil, err
	}

	i := slices.IndexFunc(access.Principals, func(p client.Principal) bool { return p.Name == name && p.Kind == kind })
	if i < 0 {
		return client.Principal{}, nil, fmt.Errorf("no such %s: %s; `pier %[1]s ls` lists them", kind, name)
	}

	grants := slices.DeleteFunc(access.Grants, func(g client.Grant) bool { return g.Subject != name })
	return access.Principals[i], grants, nil
}

func describeTokens(tokens []client.PersonalToken) []string {
	var lines []string
	for _, token := range tokens {
		lines = append(lines, "personal token "+token.Name)
	}

	return lines
}

// accountRemoval describes `pier user rm` and `pier robot rm`.
func (o *controlOptions) accountRemoval(cmd *cobra.Command, args []string) (effect, error) {
	account, grants, err := o.findAccount(cmd, cmd.Parent().Name(), args[0])
	if err != nil {
		return effect{}, err
	}

	details := describeTokens(account.Tokens)
	for _, grant := range grants {
		details = append(details, "grant "+grant.Right+" "+grant.Pattern)
	}

	// An unreadable list must not keep anyone from revoking access.
	lists, err := callAPI(cmd, o, client.ListInUse, client.None{})
	if err != nil {
		details = append(details, "its in-use list, if it has one")
	}
	for _, list := range lists {
		if list.Owner == account.Name {
			details = append(details, "in-use list that protects "+counted(len(list.Images), "image")+" from retention")
		}
	}

	return effect{
		details: details,
		summary: fmt.Sprintf("the %s %s would be logged out, and removed with its credentials and %s",
			account.Kind, account.Name, counted(len(grants), "grant")),
		question: askToRemove,
	}, nil
}

// robotRotation describes `pier robot rotate`. With a grace period, a rotation locks nobody out.
func (o *controlOptions) robotRotation(cmd *cobra.Command, args []string) (effect, error) {
	robot, _, err := o.findAccount(cmd, "robot", args[0])
	if err != nil {
		return effect{}, err
	}

	summary := robot.Name + " would get a new secret"
	if len(robot.Secrets) == 0 {
		return effect{summary: summary}, nil
	}

	if grace := cmd.Flag("grace").Value.String(); grace != "" {
		period, err := units.ParseDuration(grace)
		if err != nil {
			return effect{}, usageError("--grace: %v", err)
		}
		if period > 0 {
			return effect{summary: summary + ", and the current one would expire in " + grace}, nil
		}
	}

	return effect{
		summary:  summary + ", and clients with the current one would be locked out; --grace gives them time to switch",
		question: "Replace the secret? This can't be undone.",
	}, nil
}

// credentialReset describes `pier user password` and `pier user unbind`, which revoke the user's personal tokens.
func (o *controlOptions) credentialReset(cmd *cobra.Command, args []string) (effect, error) {
	// Users confirm a change of their own password by typing the current one.
	if len(args) == 0 || o.isOrdinaryUser(cmd, args[0]) {
		return effect{summary: "your sessions and personal tokens would be revoked"}, nil
	}

	user, _, err := o.findAccount(cmd, "user", args[0])
	if err != nil {
		return effect{}, err
	}

	reset := effect{details: describeTokens(user.Tokens), summary: user.Name + " would be logged out"}
	if len(user.Tokens) > 0 {
		reset.summary += ", and lose " + counted(len(user.Tokens), "personal token")
		reset.question = askToContinue
	}

	return reset, nil
}

func (o *controlOptions) tokenRevocation(cmd *cobra.Command, args []string) (effect, error) {
	user, name, hasUser := strings.Cut(args[0], "/")
	if !hasUser {
		user, name = "", args[0]
	}

	tokens, err := o.tokensOf(cmd, user)
	if err != nil {
		return effect{}, err
	}
	if !slices.ContainsFunc(tokens, func(t client.PersonalToken) bool { return t.Name == name }) {
		return effect{}, notListed(cmd, "token", args[0])
	}

	return effect{
		summary:  "the token " + args[0] + " would be revoked, and clients that use it would be locked out",
		question: "Revoke it? This can't be undone.",
	}, nil
}

// tokensOf returns the personal tokens of a user, or those of the caller if user is empty.
func (o *controlOptions) tokensOf(cmd *cobra.Command, user string) ([]client.PersonalToken, error) {
	if user == "" {
		own, err := callAPI(cmd, o, client.GetAccount, client.None{})
		return own.Tokens, err
	}

	account, _, err := o.findAccount(cmd, "user", user)
	return account.Tokens, err
}

func (o *controlOptions) providerRemoval(cmd *cobra.Command, args []string) (effect, error) {
	provider, err := findListed(cmd, o, client.ListProviders, "provider", args[0],
		func(p client.Provider) string { return p.Name })
	if err != nil {
		return effect{}, err
	}

	access, err := callAPI(cmd, o, client.ListAccess, client.None{})
	if err != nil {
		return effect{}, err
	}

	var users []string
	for _, account := range access.Principals {
		if account.Provider == provider.Name {
			users = append(users, "user "+account.Name)
		}
	}

	return effect{
		details: users,
		summary: fmt.Sprintf("the provider %s would be removed, and %s would lose access",
			provider.Name, counted(len(users), "user")),
		question: askToRemove,
	}, nil
}

func (o *controlOptions) trustRemoval(cmd *cobra.Command, args []string) (effect, error) {
	rule, err := findListed(cmd, o, client.ListTrustRules, "trust rule", args[0],
		func(r client.TrustRule) string { return r.Name })
	if err != nil {
		return effect{}, err
	}

	return effect{
		summary: fmt.Sprintf("the trust rule %s would be removed, and its jobs from %s would be locked out",
			rule.Name, rule.Issuer),
		question: askToRemove,
	}, nil
}

func accessDisabling(*cobra.Command, []string) (effect, error) {
	return effect{
		summary:  "without access control, every client that reaches a node could pull, push and delete",
		question: "Turn it off?",
	}, nil
}

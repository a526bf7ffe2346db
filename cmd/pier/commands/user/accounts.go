package user

import (
	"slices"

	"pier/api/client"
	"pier/cmd/pier/cli"
)

// ErrUsersHidden keeps an owner from mistaking the list of a namespace's accounts for a registry without users.
var ErrUsersHidden error = &client.Error{
	Status:  403,
	Code:    "DENIED",
	Message: "listing users needs the admin permission on **; `pier access ls` shows who has access to your namespace",
}

// FindAccount returns a user or a robot, and the grants that name it.
func FindAccount(s *cli.Session, kind, name string) (client.Principal, []client.Grant, error) {
	access, err := s.Call(client.ListAccess, client.None{})
	if err != nil {
		return client.Principal{}, nil, err
	}
	if kind == "user" && len(access.Namespaces) > 0 {
		return client.Principal{}, nil, ErrUsersHidden
	}

	i := slices.IndexFunc(access.Principals, func(p client.Principal) bool { return p.Name == name && p.Kind == kind })
	if i < 0 {
		return client.Principal{}, nil, cli.NoSuchName("no such %s: %s; `pier %[1]s ls` lists them", kind, name)
	}

	grants := slices.DeleteFunc(access.Grants, func(g client.Grant) bool { return g.Subject != name })
	return access.Principals[i], grants, nil
}

// AccountNames returns the existing users or robots as shell completions, for the commands that act on one of them.
func AccountNames(s *cli.Session, _ string) []string {
	noun := s.Cmd.Parent().Name()
	if s.Cmd.Name() == "add" || noun == "trust" {
		return nil
	}

	return s.AccountNames(noun)
}

func describeTokens(tokens []client.PersonalToken) []string {
	var lines []string
	for _, token := range tokens {
		lines = append(lines, "personal token "+token.Name)
	}

	return lines
}

// tokenRemovals returns the changes that revoke all personal tokens of an account.
func tokenRemovals(account client.Principal) []cli.Change {
	var names []string
	for _, token := range account.Tokens {
		names = append(names, account.Name+"/"+token.Name)
	}

	return cli.Removes("token", names...)
}

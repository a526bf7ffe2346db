package accounts

import (
	"context"
	"maps"
	"slices"
	"strings"

	"pier/api/access/auth"
	"pier/api/client"
	"pier/fsm"
	"pier/images/propose"
	"pier/internal/model"
	"pier/internal/spelling"
)

// Groups returns all groups, sorted by name. Groups have no records, so it collects them from whatever names them.
func (a *Accounts) Groups(context.Context) ([]client.Group, error) {
	snapshot, err := a.snapshot()
	if err != nil {
		return nil, err
	}

	members := make(map[string][]string)
	for _, account := range snapshot.Stored.Principals {
		for _, name := range account.Groups {
			members[name] = append(members[name], account.Name)
		}
	}
	names := slices.Collect(maps.Keys(members))

	granted := make(map[string][]client.Grant)
	for _, grant := range snapshot.Stored.Grants {
		if name, isGroup := strings.CutPrefix(grant.Subject, fsm.SubjectGroup); isGroup {
			granted[name] = append(granted[name], DescribeGrant(grant))
			names = append(names, name)
		}
	}

	for _, provider := range snapshot.Providers {
		names = append(names, provider.MappedGroups()...)
	}
	slices.Sort(names)

	return convertAll(slices.Compact(names), func(name string) client.Group {
		return client.Group{
			Name:      name,
			Members:   append([]string{}, slices.Compact(members[name])...),
			Providers: providersOfGroup(snapshot, name),
			Grants:    append([]client.Grant{}, granted[name]...),
		}
	}), nil
}

// providersOfGroup returns the names of the identity providers that can put users in a group.
func providersOfGroup(snapshot *Snapshot, group string) []string {
	names := []string{}
	for _, provider := range snapshot.Providers {
		if provider.MayAssign(group) {
			names = append(names, provider.Name)
		}
	}
	return names
}

// findAccounts validates a request, and returns the accounts that it names.
func (a *Accounts) findAccounts(ctx context.Context, s Session, in client.MembersRequest) ([]auth.Principal, error) {
	if err := auth.CheckName(in.Group); err != nil {
		return nil, invalid(err)
	}
	if len(in.Members) == 0 {
		return nil, model.Blame("members", invalidf("name at least one member"))
	}

	snapshot, err := s.Snapshot(ctx, propose.Latest)
	if err != nil {
		return nil, err
	}

	var accounts []auth.Principal
	for _, name := range in.Members {
		account, found := snapshot.Permissions.Find(name)
		if !found {
			return nil, model.Blame("members", a.errUnknownAccount(s, name))
		}
		accounts = append(accounts, account)
	}

	return accounts, nil
}

// AddMembers adds accounts to a group, and warns if the name of a new group looks misspelled.
func (a *Accounts) AddMembers(ctx context.Context, s Session, in client.MembersRequest) error {
	if _, err := a.findAccounts(ctx, s, in); err != nil {
		return err
	}

	existing, err := a.Groups(ctx)
	if err != nil {
		return err
	}

	mayJoin := func(snapshot *Snapshot) error { return checkMayJoinGroups(snapshot.Stored, in.Members...) }
	if _, err := s.ProposeIf(ctx, fsm.ChangeGroup{Group: in.Group, Members: in.Members}, mayJoin); err != nil {
		return err
	}

	names := convertAll(existing, func(group client.Group) string { return group.Name })
	if similar := spelling.Correct(in.Group, names...); similar != "" && similar != in.Group {
		s.Warn("the group " + in.Group + " is new; did you mean " + similar + "?")
	}

	return nil
}

// checkMayJoinGroups refuses the robots of namespaces, because a group's grants could reach outside the namespace.
func checkMayJoinGroups(stored fsm.Access, names ...string) error {
	for _, name := range names {
		if namespace := NamespaceOfAccount(stored, name); namespace != "" {
			return model.Blame("members", forbidden(
				"the robot %s belongs to the namespace %s, and can't join groups; grant it permissions directly",
				name, namespace))
		}
	}
	return nil
}

// RemoveMembers refuses accounts that aren't members, so that a misspelled group doesn't look like revoked access.
func (a *Accounts) RemoveMembers(ctx context.Context, s Session, in client.MembersRequest) error {
	accounts, err := a.findAccounts(ctx, s, in)
	if err != nil {
		return err
	}

	snapshot, err := a.snapshot()
	if err != nil {
		return err
	}
	providers := providersOfGroup(snapshot, in.Group)

	for _, account := range accounts {
		if slices.Contains(providers, account.Provider) {
			s.Warn("if " + account.Provider + " puts " + account.Name + " in this group, remove the user there")
		}
		if !slices.Contains(account.Groups, in.Group) {
			return conflict("%s hasn't been added to the group %s; `pier group ls` lists the members",
				account.Name, in.Group)
		}
	}

	_, err = s.Propose(ctx, fsm.ChangeGroup{Group: in.Group, Members: in.Members, Remove: true})
	return err
}

package apply

import (
	"errors"
	"fmt"
	"maps"
	"slices"

	"pier/api/access/auth"
	"pier/api/client"
)

// group is an entry in the groups section of a file. Its members are users, since a robot's entry lists its own groups.
type group struct {
	Name    string   `json:"name"`
	Members []string `json:"members"`
}

func (g group) name() string { return g.Name }

// groupEntries returns the groups to which users have been assigned, sorted by name.
func groupEntries(access client.Access) []group {
	members := map[string][]string{}
	for _, principal := range access.Principals {
		if principal.Kind == kindRobot {
			continue
		}

		for _, name := range principal.Groups {
			members[name] = append(members[name], principal.Name)
		}
	}

	groups := []group{}
	for _, name := range slices.Sorted(maps.Keys(members)) {
		groups = append(groups, group{Name: name, Members: slices.Compact(members[name])})
	}

	return groups
}

// groups plans the changes to group memberships. The cluster stores them with the users, so each change is for a user.
func (p *planner) groups() []Change {
	if p.file.Groups == nil {
		return nil
	}

	p.checkGroups()

	groups := p.remaining(p.file.Groups, p.current.Groups, group.name)
	groupsOf := map[string][]string{}
	for _, name := range slices.Sorted(maps.Keys(groups)) {
		for _, member := range groups[name].Members {
			groupsOf[member] = union(groupsOf[member], []string{name})
		}
	}

	var planned []Change
	for _, user := range p.current.access.Principals {
		if user.Kind == kindRobot || p.losesProvider(user.Name) {
			continue
		}

		change := Change{Action: actionChange, Kind: user.Kind, Name: user.Name}
		if err := p.setGroups(&change, user, groupsOf[user.Name]); err != nil {
			p.reject(change, err)
		} else if len(change.Details) > 0 {
			planned = append(planned, change)
		}
	}

	return planned
}

// checkGroups rejects the invalid entries in the file's groups section.
func (p *planner) checkGroups() {
	seen := map[string]bool{}
	for _, g := range p.file.Groups {
		entry := Change{Kind: "group", Name: g.Name}
		if seen[g.Name] {
			p.reject(entry, errors.New("the file lists this entry twice"))
		}
		seen[g.Name] = true

		if err := auth.CheckName(g.Name); err != nil {
			p.reject(entry, err)
		}

		for _, member := range g.Members {
			switch {
			case !p.isUser(member):
				p.reject(entry, fmt.Errorf("no user %.80q; create the user with `pier user add`, "+
					"or list a robot's groups in the robots section", member))
			case p.losesProvider(member):
				p.reject(entry, fmt.Errorf("the file removes the provider of %s; keep it, or leave out the member", member))
			}
		}
	}
}

// setGroups plans to make a user a member of exactly the given groups.
func (p *planner) setGroups(c *Change, user client.Principal, groups []string) error {
	left := missing(user.Groups, groups)
	for _, name := range left {
		c.Details = append(c.Details, "leaves "+name)
	}

	joined := missing(groups, user.Groups)
	for _, name := range joined {
		c.Details = append(c.Details, "joins "+name)
	}

	if len(c.Details) == 0 {
		return nil
	}

	p.queue(c, client.ChangePrincipal, groupsRequest(user.Name, groups))
	c.access.account = &auth.Principal{Name: user.Name, Groups: groups, Disabled: user.Disabled}
	c.stage = stageOf(len(left) > 0, len(joined) > 0)

	// Grants apply to a user as they do to a robot with the same name and groups.
	wasAdmin := p.hasAdmin(Robot{Name: user.Name, Groups: user.Groups})
	mayBeCaller := p.caller.mayBe(user.Name) && (wasAdmin || !p.caller.unknown)

	switch {
	case mayBeCaller && wasAdmin && !p.keepsAdmin(Robot{Name: user.Name, Groups: groups}):
		return errOwnAdmin
	case mayBeCaller:
		c.stage = stageCaller // Changing an account revokes its tokens.
	case c.stage == stageSwitch:
		p.queue(c.addInterim(), client.ChangePrincipal, groupsRequest(user.Name, intersection(user.Groups, groups)))
	}

	return nil
}

func groupsRequest(user string, groups []string) client.PrincipalChange {
	// The list must not be nil, because null in a request means "don't change".
	return client.PrincipalChange{Name: user, Groups: new(append([]string{}, groups...))}
}

package fsm

import "slices"

// ChangeGroup adds accounts to a group or removes them from it, and leaves their other groups alone. Each account whose
// groups change gets a new Generation. If one of the accounts doesn't exist, the command is refused with
// ErrPrincipalUnknown, and changes none of them.
type ChangeGroup struct {
	Group   string
	Members []string
	Remove  bool
}

func (cmd ChangeGroup) apply(c *change) (Result, error) {
	if err := checkID(cmd.Group); err != nil {
		return nil, err
	}

	accounts := make([]Principal, len(cmd.Members))
	for i, name := range cmd.Members {
		if !c.getRecord(tablePrincipals, []byte(name), &accounts[i]) {
			return nil, ErrPrincipalUnknown
		}
	}

	for _, account := range accounts {
		isMember := slices.Contains(account.Groups, cmd.Group)
		switch {
		case cmd.Remove && isMember:
			account.Groups = slices.DeleteFunc(account.Groups, func(group string) bool { return group == cmd.Group })
		case !cmd.Remove && !isMember:
			account.Groups = append(account.Groups, cmd.Group)
		default:
			continue
		}

		account.Generation = c.index
		account.Former = 0
		c.putRecord(tablePrincipals, []byte(account.Name), &account)
	}
	c.bumpAccessVersion()

	return Done{}, nil
}

// RecordLoginGroups stores the groups that an identity provider has reported at a user's latest login. Unlike a change
// of the account, it leaves the user's sessions valid. The command is refused with ErrPrincipalUnknown if there is no
// such user.
type RecordLoginGroups struct {
	User string
	// Groups holds the names of the groups, separated by spaces.
	Groups string
}

func (cmd RecordLoginGroups) apply(c *change) (Result, error) {
	if !c.has(tablePrincipals, []byte(cmd.User)) {
		return nil, ErrPrincipalUnknown
	}

	c.putMarker(KindLoginGroups, cmd.User, []byte(cmd.Groups))
	c.bumpAccessVersion()
	return Done{}, nil
}

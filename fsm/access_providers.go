package fsm

import (
	"cmp"
	"slices"
	"strings"
)

// OldestLogin returns the oldest Generation of a provider or trust rule whose logins are still valid.
func (d Document) OldestLogin() uint64 { return cmp.Or(d.LoginsSince, d.Generation) }

// EditProvider replaces the settings of an identity provider. Unlike PutDocument, it leaves the sessions, personal
// tokens and invites of the provider's users valid. The command is refused with ErrDocumentChanged unless the provider
// has the Expected generation, and with ErrDocumentTooBig.
type EditProvider struct {
	Name     string
	Body     []byte
	Expected uint64
	// OnlyGroups, unless it is empty, logs out the users whose latest login had none of these groups.
	OnlyGroups []string
}

// Spares reports whether a user stays logged in. loginGroups is what RecordLoginGroups has stored for the user.
func (cmd EditProvider) Spares(loginGroups string) bool {
	isListed := func(group string) bool { return slices.Contains(cmd.OnlyGroups, group) }
	return len(cmd.OnlyGroups) == 0 || slices.ContainsFunc(strings.Fields(loginGroups), isListed)
}

func (cmd EditProvider) apply(c *change) (Result, error) {
	k := key(KindProvider, cmd.Name)

	var doc Document
	if !c.getRecord(tableDocuments, k, &doc) || doc.Generation != cmd.Expected {
		return nil, ErrDocumentChanged
	}

	doc.LoginsSince = doc.OldestLogin()
	doc.Generation = c.index
	doc.Body = cmd.Body
	if err := doc.Check(); err != nil {
		return nil, err
	}
	c.putRecord(tableDocuments, k, &doc)

	users, err := recordsOf[Principal](c.tx, tablePrincipals, nil)
	c.noteError(err)

	for _, user := range users {
		var groups Document
		c.getRecord(tableDocuments, key(KindLoginGroups, user.Name), &groups)
		if user.Provider == cmd.Name && !cmd.Spares(string(groups.Body)) {
			c.logOut(user)
		}
	}

	c.bumpAccessVersion()
	return Done{}, nil
}

// LogOutUser revokes a user's sessions, personal tokens and invites, and forgets the groups of the latest login. The
// command is refused with ErrPrincipalUnknown if there is no such user.
type LogOutUser struct {
	Name string
}

func (cmd LogOutUser) apply(c *change) (Result, error) {
	var user Principal
	if !c.getRecord(tablePrincipals, []byte(cmd.Name), &user) {
		return nil, ErrPrincipalUnknown
	}

	c.logOut(user)
	c.bumpAccessVersion()
	return Done{}, nil
}

func (c *change) logOut(user Principal) {
	user.Generation = c.index
	user.Former = 0
	user.Tokens = nil
	c.putRecord(tablePrincipals, []byte(user.Name), &user)
	c.del(tableDocuments, key(KindLoginGroups, user.Name))
}

package fsm

import (
	"bytes"
	"math"
	"slices"
)

// PersonalToken is an access token that a user has created for use in scripts and tools. The state stores only the hash
// of its secret.
type PersonalToken struct {
	ID       string // a random identifier
	Name     string // the name that the user gave the token
	Hash     []byte
	Expires  int64 // in Unix milliseconds
	ReadOnly bool
	// Groups lists the groups that the OpenID provider reported at the user's last login.
	Groups []string
	// ExternalName is the user's name at the identity provider, if the user has been renamed there.
	ExternalName string
}

// PutToken adds a personal token to a user, or updates one.
//
// The command is refused with:
//   - ErrPrincipalUnknown if there is no such user
//   - ErrDocumentExists if a new token has the same name as another of the user's tokens
//   - ErrCommandInvalid if a new token would exceed MaxTokens
type PutToken struct {
	User  string
	Token PersonalToken
	// Update replaces the token that has the same name and ID. If there is no such token, the command does nothing.
	Update bool
}

func (cmd PutToken) apply(c *change) (Result, error) {
	var user Principal
	found := c.getRecord(tablePrincipals, []byte(cmd.User), &user)
	if !found || user.Robot {
		return nil, ErrPrincipalUnknown
	}

	i := slices.IndexFunc(user.Tokens, func(token PersonalToken) bool { return token.Name == cmd.Token.Name })
	nameExists := i >= 0

	switch {
	case cmd.Update:
		if !nameExists || user.Tokens[i].ID != cmd.Token.ID {
			return Done{}, nil
		}
		user.Tokens[i] = cmd.Token
	case nameExists:
		return nil, ErrDocumentExists
	case len(user.Tokens) >= MaxTokens:
		return nil, ErrCommandInvalid
	default:
		user.Tokens = append(user.Tokens, cmd.Token)
	}

	c.putRecord(tablePrincipals, []byte(user.Name), &user)
	c.bumpAccessVersion()

	return Done{}, nil
}

// DeleteToken revokes a personal token. The command is refused with ErrDocumentUnknown if the user has no token with
// this name.
type DeleteToken struct {
	User, Name string
}

func (cmd DeleteToken) apply(c *change) (Result, error) {
	var user Principal
	c.getRecord(tablePrincipals, []byte(cmd.User), &user)

	i := slices.IndexFunc(user.Tokens, func(token PersonalToken) bool { return token.Name == cmd.Name })
	if i < 0 {
		return nil, ErrDocumentUnknown
	}

	user.Tokens = slices.Delete(user.Tokens, i, i+1)
	c.putRecord(tablePrincipals, []byte(user.Name), &user)
	c.bumpAccessVersion()

	return Done{}, nil
}

// keptTokens returns the personal tokens that remain valid when a user is updated. Disabling the user, or changing the
// credentials with which the tokens were created, revokes them all.
func keptTokens(old, updated Principal) []PersonalToken {
	credentialsChanged := !bytes.Equal(old.Password, updated.Password) || old.ExternalID != updated.ExternalID
	if updated.Disabled || credentialsChanged {
		return nil
	}

	return old.Tokens
}

// deleteTokensOf revokes the personal tokens of all users who log in through an identity provider.
func (c *change) deleteTokensOf(provider string) {
	for _, name := range keysBelow[string](c.tx, tablePrincipals, nil, math.MaxInt) {
		var user Principal
		found := c.getRecord(tablePrincipals, []byte(name), &user)
		if found && user.Provider == provider && len(user.Tokens) > 0 {
			user.Tokens = nil
			c.putRecord(tablePrincipals, []byte(name), &user)
		}
	}
}

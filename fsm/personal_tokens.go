package fsm

import (
	"bytes"
	"math"
	"slices"
)

// PersonalToken is a secret that a user made for a program, by its hash.
type PersonalToken struct {
	ID       string // random
	Name     string // that the user chose
	Hash     []byte
	Expires  int64 // ms since 1970
	ReadOnly bool
	Groups   []string // that an OpenID provider named at the user's last login
	// ExternalName is the user's name at its provider, if it was changed there.
	ExternalName string
}

// MaxTokens is how many personal tokens a user may have.
const MaxTokens = 32

var tokenCommands = numbered{31: PutToken{}, 32: DeleteToken{}}

// PutToken gives a user a personal token. With Update, it replaces the token with the same ID, and changes nothing if
// there is none. It is refused with ErrPrincipalUnknown, with ErrDocumentExists if a token has the name, and with
// ErrCommandInvalid if the user has MaxTokens.
type PutToken struct {
	User   string
	Token  PersonalToken
	Update bool
}

func (t PutToken) apply(c *change) (Answer, error) {
	var p Principal
	if !c.getRecord(bucketPrincipals, []byte(t.User), &p) || p.Robot {
		return nil, ErrPrincipalUnknown
	}
	i := slices.IndexFunc(p.Tokens, func(old PersonalToken) bool { return old.Name == t.Token.Name })
	switch {
	case t.Update && (i < 0 || p.Tokens[i].ID != t.Token.ID):
		return Done{}, nil
	case t.Update:
		p.Tokens[i] = t.Token
	case i >= 0:
		return nil, ErrDocumentExists
	case len(p.Tokens) >= MaxTokens:
		return nil, ErrCommandInvalid
	default:
		p.Tokens = append(p.Tokens, t.Token)
	}
	c.putRecord(bucketPrincipals, []byte(p.Name), &p)
	c.bumpAccessVersion()
	return Done{}, nil
}

// DeleteToken revokes a personal token. It is refused with ErrDocumentUnknown if the user has none with this name.
type DeleteToken struct {
	User, Name string
}

func (d DeleteToken) apply(c *change) (Answer, error) {
	var p Principal
	c.getRecord(bucketPrincipals, []byte(d.User), &p)
	i := slices.IndexFunc(p.Tokens, func(t PersonalToken) bool { return t.Name == d.Name })
	if i < 0 {
		return nil, ErrDocumentUnknown
	}
	p.Tokens = slices.Delete(p.Tokens, i, i+1)
	c.putRecord(bucketPrincipals, []byte(p.Name), &p)
	c.bumpAccessVersion()
	return Done{}, nil
}

// keptTokens returns the tokens that outlive a change of their user. Tokens end with the credentials that made them.
func keptTokens(old, next Principal) []PersonalToken {
	if next.Disabled || !bytes.Equal(old.Password, next.Password) || old.ExternalID != next.ExternalID {
		return nil
	}
	return old.Tokens
}

// deleteTokensOf revokes the personal tokens of all users of a provider.
func (c *change) deleteTokensOf(provider string) {
	for _, name := range keysBelow[string](c.tx, bucketPrincipals, nil, math.MaxInt) {
		var p Principal
		if c.getRecord(bucketPrincipals, []byte(name), &p) && p.Provider == provider && len(p.Tokens) > 0 {
			p.Tokens = nil
			c.putRecord(bucketPrincipals, []byte(name), &p)
		}
	}
}

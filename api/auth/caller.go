package auth

import (
	"time"
)

// Kind is the kind of a caller.
type Kind string

// The kinds of callers. An operator comes through the node's own socket and may do everything.
const (
	KindAnonymous Kind = "anonymous"
	KindUser      Kind = "user"
	KindRobot     Kind = "robot"
	KindOperator  Kind = "operator"
)

// Principal is a user or a robot in the replicated state.
type Principal struct {
	Name string
	Kind Kind
	// Password is a user's bcrypt hash. It is empty for users that log in at a provider or with a certificate.
	Password []byte
	Secrets  []Secret
	// Provider is the identity provider that checks the user's password. If it is empty, the cluster checks it.
	Provider string
	// ExternalID is the Caller.ExternalID that the user is bound to. It is empty until the first login at the provider.
	ExternalID string
	Tokens     []PersonalToken
	Groups     []string
	Disabled   bool
	// Expires is when a robot expires; zero means never.
	Expires time.Time
	// Generation grows with each change that invalidates earlier tokens.
	Generation uint64
	// Former is an older generation, or 0. Tokens of that generation are still valid.
	Former uint64
}

// Secret is the hash of a robot's secret. A fast hash is enough because secrets are long and random.
type Secret struct {
	ID      string
	Hash    []byte // SHA-256
	Expires time.Time
}

// Caller is the sender of a request. The zero value may do nothing.
type Caller struct {
	Kind       Kind     `json:"kind"`
	Name       string   `json:"-"` // a token has it as its subject
	Groups     []string `json:"groups,omitempty"`
	Generation uint64   `json:"gen,omitempty"`
	// Provider is the identity provider that authenticated the caller, and ProviderGeneration the version of its
	// settings. Both are empty for the cluster's own users.
	Provider           string `json:"provider,omitempty"`
	ProviderGeneration uint64 `json:"pgen,omitempty"`
	// ExternalID is a hash of the user's permanent ID at the provider. Another user may get the name later.
	ExternalID string `json:"xid,omitempty"`
	// ExternalName is the user's name at the provider, if it was changed there after the first login.
	ExternalName string `json:"xname,omitempty"`
	// PersonalToken is the ID of the personal token that the user logged in with, and ReadOnly is its limit.
	PersonalToken string `json:"pat,omitempty"`
	ReadOnly      bool   `json:"ro,omitempty"`
	// Certificate says that the caller logged in with a client certificate.
	Certificate bool `json:"cert,omitempty"`
	// Until is when the caller's credentials expire, if they expire before the account; zero means never.
	Until time.Time `json:"-"`
	// Scope is what the token of the caller allows; nil means no limit.
	Scope *TokenScope `json:"-"`
}

// AnonymousCaller returns a caller without credentials.
func AnonymousCaller() Caller { return Caller{Kind: KindAnonymous} }

// Operator returns the caller for requests from the node's own socket.
func Operator() Caller { return Caller{Kind: KindOperator, Name: "operator"} }

// Unlimited returns the caller without the limits of its token.
func (c Caller) Unlimited() Caller {
	c.Scope = nil
	return c
}

// IsLoggedIn reports whether the caller is a user or a robot.
func (c Caller) IsLoggedIn() bool { return c.Kind == KindUser || c.Kind == KindRobot }

// OwnsAccount reports whether the caller may change its password and its personal tokens. A personal token must not
// make credentials that outlive it. Neither must a client certificate: the cluster doesn't learn when it ends.
func (c Caller) OwnsAccount() bool {
	return c.Kind == KindUser && c.PersonalToken == "" && !c.Certificate && (c.Scope == nil || c.Scope.Account)
}

// withLimitsOf returns the caller with the limits of the credentials of an earlier login.
func (c Caller) withLimitsOf(login Caller) Caller {
	c.Scope, c.Until, c.Certificate = login.Scope, login.Until, login.Certificate
	c.PersonalToken, c.ReadOnly = login.PersonalToken, login.ReadOnly
	return c
}

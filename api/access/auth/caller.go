package auth

import (
	"time"

	"pier/internal/pattern"
)

// Kind is the type of a caller: a user, a robot, an anonymous client, or the operator on the node's local Unix socket.
type Kind string

// These are the kinds of callers. The operator is whoever connects to a node's local Unix socket, and may do anything.
const (
	KindAnonymous Kind = "anonymous"
	KindUser      Kind = "user"
	KindRobot     Kind = "robot"
	KindOperator  Kind = "operator"
)

// Principal is a user or robot account that is stored in the replicated state.
type Principal struct {
	Name string
	Kind Kind
	// Login is a second name with which a robot can present its secret, or "".
	Login string
	// Namespace is the namespace to which a robot is confined. It is empty for all other accounts.
	Namespace pattern.Namespace
	// Password is the bcrypt hash of a user's password. It is empty for users who log in through an identity provider
	// or with a certificate.
	Password []byte
	// Secrets holds a robot's secrets. After a rotation, the old secret may remain here until it expires.
	Secrets []Secret
	// Provider names the identity provider that authenticates the user. It is empty for local accounts.
	Provider string
	// ExternalID ties the account to one of the provider's users; see Caller.ExternalID. It is set at the first login.
	ExternalID string
	Tokens     []PersonalToken
	Groups     []string
	Disabled   bool
	// LoginGroups holds the groups that the provider reported at the latest login. It is nil if no login is recorded.
	LoginGroups []string
	// Renewed is true if the user's OpenID provider is asked regularly, which keeps LoginGroups current.
	Renewed bool
	// Suspended is true while the user's OpenID provider doesn't confirm the user.
	Suspended bool
	// Ended says which sessions the account has logged out of.
	Ended EndedSessions
	// Expires is when a robot account expires. The zero time means never.
	Expires time.Time
	// Generation is the account's version number. It increases with every change to the account that revokes previously
	// issued tokens.
	Generation uint64
	// Former is an earlier value of Generation whose tokens are still accepted, as in the grace period after a robot's
	// secret is rotated. It is 0 if there is none.
	Former uint64
}

// Secret is the stored form of a robot secret or a personal token.
type Secret struct {
	ID string
	// Hash is the secret's SHA-256 hash. A fast hash is sufficient, because secrets are long and random.
	Hash    []byte
	Expires time.Time
}

// Caller identifies the sender of a request. The zero value has no permissions. The JSON encoding of a Caller is part
// of every token.
type Caller struct {
	Kind Kind `json:"kind"`
	// Name is omitted from JSON because a token carries it in the standard sub claim.
	Name       string   `json:"-"`
	Groups     []string `json:"groups,omitempty"`
	Generation uint64   `json:"gen,omitempty"`

	// Provider is the identity provider that authenticated the caller, and ProviderGeneration is the version of that
	// provider's settings. Both are empty for local accounts.
	Provider           string `json:"provider,omitempty"`
	ProviderGeneration uint64 `json:"pgen,omitempty"`
	// ExternalID is a hash of the permanent ID that the provider has assigned to the user. Unlike a name, the ID is
	// never reassigned to someone else.
	ExternalID string `json:"xid,omitempty"`
	// ExternalName is the user name that the provider reports. It is set only if it differs from Name, because the user
	// was renamed after the first login, or because a namespace's robot had the name first.
	ExternalName string `json:"xname,omitempty"`

	// Session identifies the login that has yielded a refresh token or a session cookie, and is passed on to the access
	// tokens that are issued for it. It is 0 for all other credentials. See NewSession.
	Session uint64 `json:"session,omitempty"`
	// PersonalToken is the ID of the personal token that the user logged in with, if any.
	PersonalToken string `json:"pat,omitempty"`
	// ReadOnly is true if the personal token only allows pulls.
	ReadOnly bool `json:"ro,omitempty"`
	// Certificate is true if the caller logged in with a client certificate.
	Certificate bool `json:"cert,omitempty"`
	// Until is when the caller's credentials expire. It is zero if they last as long as the account.
	Until time.Time `json:"-"`
	// SessionStart is when the caller logged in to the web UI. It is zero for all other credentials.
	SessionStart time.Time `json:"-"`
	// Scope restricts the caller to the scopes of its access token. If it is nil, there is no such restriction.
	Scope *TokenScope `json:"-"`
}

// AnonymousCaller returns the caller for requests that have no credentials.
func AnonymousCaller() Caller { return Caller{Kind: KindAnonymous} }

// Operator returns the caller for requests that arrive on the node's local Unix socket. That caller has every
// permission.
func Operator() Caller { return Caller{Kind: KindOperator, Name: "operator"} }

// Unlimited returns a copy of the caller that isn't restricted to the scopes of its access token.
func (c Caller) Unlimited() Caller {
	c.Scope = nil
	return c
}

// IsLoggedIn reports whether the caller is a user or a robot.
func (c Caller) IsLoggedIn() bool { return c.Kind == KindUser || c.Kind == KindRobot }

// OwnsAccount reports whether the caller may change its own password and manage its personal tokens. A user who logged
// in with a personal token or a client certificate may not, because the new credentials could outlive the token or the
// certificate.
func (c Caller) OwnsAccount() bool {
	fullLogin := c.Kind == KindUser && c.PersonalToken == "" && !c.Certificate
	inScope := c.Scope == nil || c.Scope.Account
	return fullLogin && inScope
}

// withLimitsOf returns a copy of c that has the scope, expiry and other restrictions of an earlier login.
func (c Caller) withLimitsOf(login Caller) Caller {
	c.Scope = login.Scope
	c.Until = login.Until
	c.Session = login.Session
	c.SessionStart = login.SessionStart
	c.Certificate = login.Certificate
	c.PersonalToken = login.PersonalToken
	c.ReadOnly = login.ReadOnly
	return c
}

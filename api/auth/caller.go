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
	Groups   []string
	Disabled bool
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
	// Entry identifies the user in an LDAP directory. The name isn't enough: another user may get it later.
	Entry string `json:"entry,omitempty"`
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

package client

import "time"

// accountScope is the token scope of the calls that manage the caller's own account.
const accountScope = "account:self:*"

// Account describes the user who made the call.
type Account struct {
	// Name is the user's name in Pier.
	Name string `json:"name"`
	// Provider names the identity provider that authenticated the user. It is empty for a local user.
	Provider string `json:"provider,omitempty"`
	// Groups lists the groups that the user belongs to.
	Groups []string `json:"groups"`
	// Grants lists the grants that apply to the user: directly, through a group, or because they apply to everyone.
	Grants []Grant `json:"grants"`
	// Tokens lists the user's personal tokens.
	Tokens []PersonalToken `json:"tokens"`
	// MaxTokenDays is the longest lifetime that the user can give a new personal token, in days. It is 0 if a token
	// can last only 12 hours, because the user's OpenID provider has given Pier no refresh token.
	MaxTokenDays int `json:"max_token_days"`
}

// PersonalToken is a revocable secret that a user gives to a program instead of a password.
type PersonalToken struct {
	// User is the name of the token's owner.
	User string `json:"user"`
	// Name identifies the token among its owner's tokens.
	Name string `json:"name"`
	// ReadOnly is true if the token can pull, but can't push or delete.
	ReadOnly bool `json:"read_only"`
	// State is `active`, `expiring` (within two weeks), `expired`, or `suspended` with its owner.
	State string `json:"state"`
	// Expires is when the token stops working.
	Expires time.Time `json:"expires"`
	// Secret is the token itself. It is returned only once, when the token is created.
	Secret string `json:"secret,omitempty"`
}

// TokenRequest describes a personal token to create.
type TokenRequest struct {
	// Name must differ from the names of the caller's other tokens.
	Name string `json:"name"`
	// TTL is the token's lifetime, such as `30d`, or the date or the time of its expiry. The default is 90 days, or the
	// account's `max_token_days` if that is shorter.
	TTL string `json:"ttl,omitempty" api:"nonempty"`
	// ReadOnly creates a token that can pull, but can't push or delete.
	ReadOnly bool `json:"read_only,omitempty"`
}

func (r TokenRequest) target() string {
	return summarize(r.Name,
		Setting{Name: "expires", Field: &r.TTL},
		Setting{Name: "read-only", Field: &r.ReadOnly},
	)
}

// UserTokenRequest identifies a personal token by its owner and its name.
type UserTokenRequest struct {
	// User is the name of the token's owner.
	User string `json:"user"`
	// Name is the name that the owner gave the token.
	Name string `json:"name"`
}

func (r UserTokenRequest) target() string { return r.User + "/" + r.Name }

// PasswordChange replaces the caller's password.
type PasswordChange struct {
	// Current is the caller's existing password.
	Current string `json:"current"`
	// New is the password to use from now on.
	New string `json:"new"`
}

// LogoutRequest identifies the session to end.
type LogoutRequest struct {
	// Token is the refresh token that the login has returned.
	Token string `json:"token"`
}

var (
	// GetAccount returns the caller's name, groups, grants and personal tokens.
	GetAccount = Call[None, Account]{Path: "/account", Right: OwnAccount, Read: true}

	// ChangePassword changes the caller's password, and revokes the caller's sessions and personal tokens.
	ChangePassword = Call[PasswordChange, None]{Path: "/account/password", Right: OwnAccount}

	// LogOut ends the session of a refresh token on all nodes, including the access tokens that were issued for it. The
	// user's other sessions and personal tokens stay valid. The token is the only credential that the call needs.
	LogOut = Call[LogoutRequest, None]{Path: "/logout", Right: Public, Audit: AuditLocally}

	// AddToken creates a personal token for the caller, and returns its secret.
	AddToken = Call[TokenRequest, PersonalToken]{
		Path:   "/account/token/add",
		Right:  OwnAccount,
		Target: TokenRequest.target,
	}

	// RevokeToken revokes one of the caller's personal tokens.
	RevokeToken = Call[NameRequest, None]{
		Path: "/account/token/revoke", Revokes: true, Right: OwnAccount, Target: NameRequest.target,
	}

	// RevokeUserToken revokes any user's personal token.
	RevokeUserToken = Call[UserTokenRequest, None]{
		Path: "/access/token/revoke", Revokes: true, Target: UserTokenRequest.target,
	}
)

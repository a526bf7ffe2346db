package client

import "time"

// accountScope is the token scope for the calls about the user's own account.
const accountScope = "account:self:*"

// Account describes the user that is logged in.
type Account struct {
	Name     string          `json:"name"`
	Provider string          `json:"provider,omitempty"`
	Groups   []string        `json:"groups"`
	Grants   []Grant         `json:"grants"` // its own, those of its groups, and those for all
	Tokens   []PersonalToken `json:"tokens"`
	// MaxTokenDays is the longest lifetime of a new personal token.
	MaxTokenDays int `json:"max_token_days"`
}

// PersonalToken is a user's secret for a program. Only the answer to AddToken has Secret.
type PersonalToken struct {
	User     string    `json:"user"`
	Name     string    `json:"name"`
	ReadOnly bool      `json:"read_only"`
	State    string    `json:"state"`
	Expires  time.Time `json:"expires"`
	Secret   string    `json:"secret,omitempty"`
}

// TokenRequest adds a personal token that expires after TTL. An empty TTL means 90d, or Account.MaxTokenDays if that is
// less.
type TokenRequest struct {
	Name     string `json:"name"`
	TTL      string `json:"ttl,omitempty"`
	ReadOnly bool   `json:"read_only,omitempty"`
}

func (r TokenRequest) target() string { return r.Name }

// UserTokenRequest names a personal token of any user.
type UserTokenRequest struct {
	User string `json:"user"`
	Name string `json:"name"`
}

func (r UserTokenRequest) target() string { return r.User + "/" + r.Name }

// PasswordChange replaces the caller's password.
type PasswordChange struct {
	Current string `json:"current"`
	New     string `json:"new"`
}

var (
	// GetAccount describes the caller.
	GetAccount = Call[None, Account]{Path: "/account", Right: OwnAccount, Read: true}
	// ChangePassword changes the caller's password, and ends its logins and personal tokens.
	ChangePassword = Call[PasswordChange, None]{Path: "/account/password", Right: OwnAccount}
	// AddToken gives the caller a personal token, and returns its secret.
	AddToken = Call[TokenRequest, PersonalToken]{
		Path: "/account/token/add", Right: OwnAccount, Target: TokenRequest.target,
	}
	// RevokeToken ends one of the caller's personal tokens.
	RevokeToken = Call[NameRequest, None]{Path: "/account/token/revoke", Right: OwnAccount, Target: NameRequest.target}
	// RevokeUserToken ends a personal token of any user.
	RevokeUserToken = Call[UserTokenRequest, None]{Path: "/access/token/revoke", Target: UserTokenRequest.target}
)

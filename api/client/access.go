package client

import "time"

// Access lists the users, the robots and their grants.
type Access struct {
	On         bool        `json:"on"` // clients must log in
	Principals []Principal `json:"principals"`
	Grants     []Grant     `json:"grants"`
}

// Principal is a user or a robot, without its password or secrets.
type Principal struct {
	Name     string   `json:"name"`
	Kind     string   `json:"kind"` // user or robot
	Provider string   `json:"provider,omitempty"`
	Groups   []string `json:"groups"`
	Disabled bool     `json:"disabled"`
	State    string   `json:"state"`
	// Bound says that a user of a provider has logged in. No other account at the provider can use the name.
	Bound   bool            `json:"bound,omitempty"`
	Tokens  []PersonalToken `json:"tokens,omitempty"`
	Expires time.Time       `json:"expires,omitzero"`
	Secrets []Secret        `json:"secrets,omitempty"`
}

// The states of users, robots and personal tokens.
const (
	StateActive   = "active"
	StateExpiring = "expiring" // within two weeks
	StateExpired  = "expired"
	StateDisabled = "disabled"
)

// Secret identifies one of a robot's secrets.
type Secret struct {
	ID      string    `json:"id"`
	Expires time.Time `json:"expires,omitzero"`
}

// RightNames are the names of all rights.
var RightNames = []string{"pull", "push", "delete", "admin", "backup", "monitor"}

// Grant gives a right (pull, push, delete, admin, backup, monitor) on the repositories of a pattern to a user, a robot,
// group:NAME, authenticated or anonymous.
type Grant struct {
	Subject string `json:"subject"`
	Right   string `json:"right"`
	Pattern string `json:"pattern"`
}

func (g Grant) target() string { return g.Subject + " " + g.Right + " " + g.Pattern }

// ExplainRequest asks whether a subject has a right on a repository, and why.
type ExplainRequest struct {
	Subject    string `json:"subject"`
	Right      string `json:"right"`
	Repository string `json:"repository"`
}

// Explanation says whether the subject has the right. Grant is the grant that gives it, or nil.
type Explanation struct {
	Allowed bool   `json:"allowed"`
	Grant   *Grant `json:"grant,omitempty"`
	Reason  string `json:"reason"`
}

// CA is the certificate authority of the certificates that clients see. Fingerprint is its SHA-256 in hex.
type CA struct {
	PEM         string `json:"pem"`
	Fingerprint string `json:"fingerprint"`
}

var (
	// ListAccess returns the users, robots and grants.
	ListAccess = Call[None, Access]{Path: "/access", Read: true}
	// AddGrant adds a grant.
	AddGrant = Call[Grant, None]{Path: "/access/grant", Target: Grant.target}
	// RevokeGrant removes a grant.
	RevokeGrant = Call[Grant, None]{Path: "/access/revoke", Target: Grant.target}
	// ExplainAccess returns whether a subject has a right on a repository, and by which grant.
	ExplainAccess = Call[ExplainRequest, Explanation]{Path: "/access/explain", Read: true}
	// DisableAccess turns access control off.
	DisableAccess = Call[None, None]{Path: "/access/disable"}
	// EnableAccess turns access control on again.
	EnableAccess = Call[None, None]{Path: "/access/enable"}
	// GetCA returns the certificate authority.
	GetCA = Call[None, CA]{Path: "/ca", Right: Public, Read: true}
)

package client

import "time"

// Access lists the registry's users, robots and grants.
type Access struct {
	// On is true if access control is enabled, so that clients can do only what a grant allows.
	On bool `json:"on"`
	// Principals lists all users and robots.
	Principals []Principal `json:"principals"`
	// Grants lists the grants of all subjects.
	Grants []Grant `json:"grants"`
	// Delegated repeats those of the grants that owners have made, or that were made on their behalf.
	Delegated []Grant `json:"delegated,omitempty"`
	// Namespaces is set if the caller is an owner. The lists then hold only the robots and grants of these namespaces.
	Namespaces []string `json:"namespaces,omitempty"`
}

// Principal describes a user or a robot account. It never includes a password or a secret.
type Principal struct {
	// Name is the name with which the account logs in.
	Name string `json:"name"`
	// Login is a second name with which a robot can log in.
	Login string `json:"login,omitempty"`
	// Kind is `user` or `robot`.
	Kind string `json:"kind"`
	// Namespace is the namespace to which a robot belongs, if any.
	Namespace string `json:"namespace,omitempty"`
	// Provider names the identity provider that authenticates the user. It is empty for local users and robots.
	Provider string `json:"provider,omitempty"`
	// Groups lists the groups that the account has been assigned to in Pier.
	Groups []string `json:"groups"`
	// Disabled is true if an administrator has blocked the account from logging in.
	Disabled bool `json:"disabled"`
	// State is `active`, `expiring` (within two weeks), `expired`, `disabled`, or `suspended` while the user's OpenID
	// provider doesn't confirm the user.
	State string `json:"state"`
	// Bound is true once the user has logged in through the identity provider. From then on, no other account at that
	// provider can use the name.
	Bound bool `json:"bound,omitempty"`
	// Tokens lists a user's personal tokens.
	Tokens []PersonalToken `json:"tokens,omitempty"`
	// Expires is when a robot expires. It is omitted for accounts that never expire.
	Expires time.Time `json:"expires,omitzero"`
	// LastUsed is when a robot last authenticated, to within ten minutes. It is omitted if no use has been recorded.
	LastUsed time.Time `json:"last_used,omitzero"`
	// Secrets identifies a robot's secrets.
	Secrets []Secret `json:"secrets,omitempty"`
}

// These are the states of users, robots and personal tokens. StateExpiring applies in the last two weeks before expiry.
const (
	StateActive   = "active"
	StateExpiring = "expiring"
	StateExpired  = "expired"
	StateDisabled = "disabled"
	// StateSuspended applies while a user's OpenID provider doesn't confirm the user.
	StateSuspended = "suspended"
)

// Secret identifies one of a robot's secrets without revealing it.
type Secret struct {
	// ID distinguishes the secret from the robot's other secrets.
	ID string `json:"id"`
	// Expires is when a replaced secret stops working. It is omitted for the current secret.
	Expires time.Time `json:"expires,omitzero"`
}

// RightNames lists the permissions that a grant can give.
var RightNames = []string{"pull", "push", "delete", "admin", "owner", "backup", "monitor", "report", "scan"}

// Grant gives a subject one permission on the repositories that match a pattern.
type Grant struct {
	// Subject is the name of a user or a robot, `group:NAME`, `authenticated` or `anonymous`. Only the grants of a new
	// robot may omit it.
	Subject string `json:"subject" api:"optional"`
	// Right is the permission: `pull`, `push`, `delete`, `admin`, `owner`, `backup`, `monitor`, `report` or `scan`.
	Right string `json:"right" alias:"permission"`
	// Pattern is a repository pattern, such as `team/**`.
	Pattern string `json:"pattern"`
	// Namespace lets an administrator add the grant on behalf of a namespace's owners, and within their limits. The
	// pattern must lie within that namespace. Responses never have this field.
	Namespace string `json:"namespace,omitempty"`
}

func (g Grant) target() string { return g.Subject + " " + g.Right + " " + g.Pattern }

// ExplainRequest asks whether a subject has a permission on a repository, and why.
type ExplainRequest struct {
	// Subject is the user, robot or other subject whose access is checked. An unknown subject has no permissions.
	Subject string `json:"subject" api:"optional"`
	// Right is the permission to check, such as `pull` or `push`.
	Right string `json:"right" alias:"permission"`
	// Repository is the name of the repository to check. A permission for the whole cluster needs none.
	Repository string `json:"repository" api:"optional"`
}

// Explanation is the result of a permission check.
type Explanation struct {
	// Allowed is true if the subject has the permission.
	Allowed bool `json:"allowed"`
	// Grant is the grant that gives the permission, if there is one.
	Grant *Grant `json:"grant,omitempty"`
	// Reason explains the result in human-readable form.
	Reason string `json:"reason"`
	// NearMiss is a grant that would give the permission if its pattern, group or permission were `suggestion`.
	NearMiss *Grant `json:"near_miss,omitempty"`
	// Suggestion corrects `near_miss` or, if that is omitted, the name of an unknown subject.
	Suggestion string `json:"suggestion,omitempty"`
}

// CA is the certificate authority that issues the TLS certificates which the nodes present to clients.
type CA struct {
	// PEM is the CA certificate in PEM format.
	PEM string `json:"pem"`
	// Fingerprint is the SHA-256 hash of the certificate, in hexadecimal.
	Fingerprint string `json:"fingerprint"`
}

var (
	// ListAccess returns the users, robots and grants. An owner gets only the robots and grants of their namespaces.
	ListAccess = Call[None, Access]{Path: "/access", Right: MayManage, Read: true}

	// AddGrant gives a subject a permission on the repositories that match a pattern.
	AddGrant = Call[Grant, None]{Path: "/access/grant", Right: MayManage, Target: Grant.target}

	// RevokeGrant removes a grant.
	RevokeGrant = Call[Grant, None]{Path: "/access/revoke", Revokes: true, Right: MayManage, Target: Grant.target}

	// ExplainAccess reports whether a subject has a permission on a repository, and which grant gives it. Everyone
	// may ask about themselves, owners about the repositories in their namespaces, and administrators about anything.
	ExplainAccess = Call[ExplainRequest, Explanation]{Path: "/access/explain", Right: AnyLogin, Read: true}

	// DisableAccess turns access control off.
	DisableAccess = Call[None, None]{Path: "/access/disable"}

	// EnableAccess turns access control back on after it was disabled.
	EnableAccess = Call[None, None]{Path: "/access/enable"}

	// GetCA returns the CA certificate that clients need in order to trust the nodes.
	GetCA = Call[None, CA]{Path: "/ca", Right: Public, Read: true}
)

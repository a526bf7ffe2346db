package client

// Identity describes the caller and the caller's permissions.
type Identity struct {
	// Name is the name of the caller's account, or else `operator` or `anonymous`.
	Name string `json:"name"`
	// Kind is `user`, `robot`, `operator` (on a node's control socket), or `anonymous` (while access control is off).
	Kind string `json:"kind"`
	// Namespace is the namespace to which a robot belongs, if any. Elsewhere, its grants allow it only to pull.
	Namespace string `json:"namespace,omitempty"`
	// Provider names the identity provider or the trust rule that has authenticated the caller, if any.
	Provider string `json:"provider,omitempty"`
	// Token is the name of the personal token in use, if any. Such a token can only pull, push, delete and report.
	Token string `json:"token,omitempty"`
	// ReadOnly is true if the personal token can only pull.
	ReadOnly bool `json:"read_only,omitempty"`
	// Admin is true if the caller may administer the whole registry with these credentials.
	Admin bool `json:"admin"`
	// Groups lists the caller's groups. A provider's groups may be left out if they have no grants.
	Groups []string `json:"groups"`
	// Namespaces lists the namespaces that the caller owns, and may manage with these credentials.
	Namespaces []string `json:"namespaces"`
	// Grants lists the grants to the caller, to the caller's groups, to `authenticated` and to `anonymous`.
	Grants []Grant `json:"grants"`
}

var (
	// WhoAmI describes the caller, who may be a user or a robot with any kind of credentials.
	WhoAmI = Call[None, Identity]{Path: "/access/whoami", Right: AnyLogin, Read: true}
	// DescribeAccount describes a user or a robot as if it had logged in. Owners may name only their namespaces' robots.
	DescribeAccount = Call[NameRequest, Identity]{Path: "/access/identity", Right: MayManage, Read: true}
)

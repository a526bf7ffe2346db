package client

import (
	"strings"
	"time"
)

// UserRequest describes a user to add. Set exactly one of `password`, `hash` and `provider`.
type UserRequest struct {
	// Name is the user name. It must be in lower case for a user of an identity provider.
	Name string `json:"name"`
	// Provider names the identity provider that authenticates the user.
	Provider string `json:"provider,omitempty"`
	// Password is the user's password in plain text.
	Password string `json:"password,omitempty"`
	// Hash is a bcrypt hash of the password, for example from an htpasswd file.
	Hash string `json:"hash,omitempty" api:"secret"`
	// Groups lists the groups to add the user to.
	Groups []string `json:"groups,omitempty"`
	// Grant is stored together with the user, whatever its subject. Only the web UI sets it, so it is never sent.
	Grant *Grant `json:"-"`
}

func (r UserRequest) target() string {
	summary := r.Name
	if r.Grant != nil {
		summary += " " + r.Grant.Right + ":" + r.Grant.Pattern
	}

	return summarize(summary,
		Setting{Name: "provider", Field: &r.Provider},
		Setting{Name: "groups", Field: &r.Groups},
		Setting{Name: "password", Field: &r.Password, Syntax: SecretText},
		Setting{Name: "hash", Field: &r.Hash, Syntax: SecretText},
	)
}

// UserAdded is the result of adding a user.
type UserAdded struct {
	// First is true if this is the registry's first user. Adding the first user makes them an administrator and turns
	// access control on.
	First bool `json:"first"`
	// Warning describes a problem with how clients connect to the node, if there is one. It is returned only for the
	// first user.
	Warning string `json:"warning,omitempty"`
}

// PrincipalChange changes a user or a robot. Fields that are omitted or null keep their values.
type PrincipalChange struct {
	// Name identifies the user or robot to change.
	Name string `json:"name"`
	// Password is the new password. It applies only to local users.
	Password *string `json:"password,omitempty"`
	// Groups replaces the list of groups that the account belongs to.
	Groups *[]string `json:"groups,omitempty"`
	// Disabled blocks the account from logging in if true, and unblocks it if false.
	Disabled *bool `json:"disabled,omitempty"`
	// TTL is a robot's new lifetime, such as `90d`, which counts from now. It may also be the date or the time of the
	// expiry, or `never`.
	TTL *string `json:"ttl,omitempty"`
	// Unbind detaches the user from their account at the identity provider. The user is then linked to the next account
	// that logs in under this name.
	Unbind bool `json:"unbind,omitempty"`
	// Login replaces a robot's second login name, or removes it if empty. Only administrators may set it.
	Login *string `json:"login,omitempty"`
	// Secret replaces all of a robot's secrets. It needs at least 32 characters. Only administrators may set it.
	Secret *string `json:"secret,omitempty" api:"secret"`
}

func (r PrincipalChange) target() string {
	return summarize(r.Name,
		Setting{Name: "password", Field: &r.Password, Syntax: SecretText},
		Setting{Name: "groups", Field: &r.Groups},
		Setting{Name: "disabled", Field: &r.Disabled},
		Setting{Name: "expires", Field: &r.TTL},
		Setting{Name: "unbound", Field: &r.Unbind},
		Setting{Name: "login", Field: &r.Login},
		Setting{Name: "secret", Field: &r.Secret, Syntax: SecretText},
	)
}

// RemovalRequest selects a user or a robot to remove.
type RemovalRequest struct {
	// Name is the name of the user or robot.
	Name string `json:"name"`
	// Kind is an optional precondition, `user` or `robot`. The call fails if the account is of the other kind.
	Kind string `json:"kind,omitempty" api:"nonempty"`
}

func (r RemovalRequest) target() string { return r.Name }

// RobotRequest describes a robot to add. A robot is an account for a program, such as a CI job.
type RobotRequest struct {
	// Name is the user name with which the robot logs in.
	Name string `json:"name"`
	// Namespace confines the robot to a namespace, whose owners can then manage it. By default, an owner's robot
	// belongs to the owner's namespace, and an administrator's robot belongs to none.
	Namespace string `json:"namespace,omitempty"`
	// TTL is the robot's lifetime, such as `90d`. It may also be the date or the time of the expiry, or `never`. If it is
	// omitted, the robot never expires, unless it belongs to a namespace and the limits for owners set a lifetime.
	TTL string `json:"ttl,omitempty" api:"nonempty"`
	// Grants lists the robot's initial permissions. A grant's `subject` and `namespace` may be omitted, and must
	// otherwise be those of the robot.
	Grants []Grant `json:"grants,omitempty"`
	// NoSecret creates the robot without a secret, so that it logs in through trust rules instead.
	NoSecret bool `json:"no_secret,omitempty"`
	// Login is a second name with which the robot can log in. Only administrators may set it.
	Login *string `json:"login,omitempty"`
	// Secret is used instead of a generated secret. It needs at least 32 characters. Only administrators may set it.
	Secret *string `json:"secret,omitempty" api:"secret"`
}

func (r RobotRequest) target() string {
	var summary strings.Builder
	summary.WriteString(r.Name)
	for _, g := range r.Grants {
		summary.WriteString(" " + g.Right + ":" + g.Pattern)
	}

	return summarize(summary.String(),
		Setting{Name: "namespace", Field: &r.Namespace},
		Setting{Name: "expires", Field: &r.TTL},
		Setting{Name: "no-secret", Field: &r.NoSecret},
		Setting{Name: "login", Field: &r.Login},
		Setting{Name: "secret", Field: &r.Secret, Syntax: SecretText},
	)
}

// RotateRequest asks for a new secret for a robot.
type RotateRequest struct {
	// Name is the name of the robot.
	Name string `json:"name"`
	// Grace is how long the robot's older secrets stay valid, such as `24h`. By default, they are revoked immediately.
	Grace string `json:"grace,omitempty"`
}

func (r RotateRequest) target() string {
	return summarize(r.Name, Setting{Name: "grace", Field: &r.Grace})
}

// RobotSecret holds a robot's new credentials.
type RobotSecret struct {
	// Name is the user name with which the robot logs in.
	Name string `json:"name"`
	// Secret serves as the robot's password. It can't be retrieved again later.
	Secret string `json:"secret,omitempty"`
	// Expires is when the robot expires. It is omitted if the robot never expires.
	Expires time.Time `json:"expires,omitzero"`
}

var (
	// AddUser adds a user. Adding the first user makes them an administrator and turns access control on.
	AddUser = Call[UserRequest, UserAdded]{Path: "/access/user/add", Target: UserRequest.target}

	// ChangePrincipal changes a user or a robot. This revokes the account's access and refresh tokens, unless only
	// `ttl` changes.
	ChangePrincipal = Call[PrincipalChange, None]{
		Path: "/access/change", Right: MayManage, Target: PrincipalChange.target,
	}

	// RemovePrincipal removes a user or a robot, along with its grants, its trust rules and its in-use list.
	RemovePrincipal = Call[RemovalRequest, None]{
		Path: "/access/remove", Revokes: true, Right: MayManage, Target: RemovalRequest.target,
	}

	// AddRobot adds a robot and returns its secret.
	AddRobot = Call[RobotRequest, RobotSecret]{
		Path: "/access/robot/add", Right: MayManage, Target: RobotRequest.target,
	}

	// RotateRobot generates a new secret for a robot, and returns it.
	RotateRobot = Call[RotateRequest, RobotSecret]{
		Path: "/access/robot/rotate", Right: MayManage, Target: RotateRequest.target,
	}
)

package client

import (
	"strconv"
	"strings"
	"time"
)

// UserRequest adds a user: with a password, a bcrypt hash, or the provider that checks the password.
type UserRequest struct {
	Name     string   `json:"name"`
	Provider string   `json:"provider,omitempty"`
	Password string   `json:"password,omitempty"`
	Hash     string   `json:"hash,omitempty"`
	Groups   []string `json:"groups,omitempty"`
}

func (r UserRequest) target() string {
	out := r.Name
	if r.Provider != "" {
		out += " provider=" + r.Provider
	}
	if len(r.Groups) > 0 {
		out += " groups=" + strings.Join(r.Groups, ",")
	}
	return out
}

// UserAdded is the answer to AddUser. First says that this was the first user, which turned access control on. Warning
// then says what is wrong with how clients reach the node, if anything is.
type UserAdded struct {
	First   bool   `json:"first"`
	Warning string `json:"warning,omitempty"`
}

// PrincipalChange changes a user or a robot. Fields that are nil stay as they are.
type PrincipalChange struct {
	Name     string    `json:"name"`
	Password *string   `json:"password,omitempty"`
	Groups   *[]string `json:"groups,omitempty"`
	Disabled *bool     `json:"disabled,omitempty"`
	// TTL is the new lifetime of a robot from now on, such as 90d, or never.
	TTL *string `json:"ttl,omitempty"`
	// Unbind lets the next account that logs in at the provider with this name become the user.
	Unbind bool `json:"unbind,omitempty"`
}

func (r PrincipalChange) target() string {
	out := r.Name
	if r.Password != nil {
		out += " password"
	}
	if r.Groups != nil {
		out += " groups=" + strings.Join(*r.Groups, ",")
	}
	if r.Disabled != nil {
		out += " disabled=" + strconv.FormatBool(*r.Disabled)
	}
	if r.TTL != nil {
		out += " expires=" + *r.TTL
	}
	if r.Unbind {
		out += " unbound"
	}
	return out
}

// RemovalRequest removes a user or a robot. If Kind is set, it must match.
type RemovalRequest struct {
	Name string `json:"name"`
	Kind string `json:"kind,omitempty"`
}

func (r RemovalRequest) target() string { return r.Name }

// RobotRequest adds a robot with its first secret and its grants. It expires after TTL; an empty TTL means never.
type RobotRequest struct {
	Name   string  `json:"name"`
	TTL    string  `json:"ttl,omitempty"`
	Grants []Grant `json:"grants,omitempty"`
	// NoSecret adds a robot that can log in only by trust rules.
	NoSecret bool `json:"no_secret,omitempty"`
}

func (r RobotRequest) target() string {
	out := r.Name
	for _, g := range r.Grants {
		out += " " + g.Right + ":" + g.Pattern
	}
	return out
}

// RotateRequest gives a robot a new secret. Its older secrets stay valid for Grace; an empty Grace ends them at once.
type RotateRequest struct {
	Name  string `json:"name"`
	Grace string `json:"grace,omitempty"`
}

func (r RotateRequest) target() string { return r.Name }

// RobotSecret is a new secret. No other call returns it.
type RobotSecret struct {
	Name    string    `json:"name"`
	Secret  string    `json:"secret,omitempty"`
	Expires time.Time `json:"expires,omitzero"`
}

var (
	// AddUser adds a user.
	AddUser = Call[UserRequest, UserAdded]{Path: "/access/user/add", Target: UserRequest.target}
	// ChangePrincipal changes a user or a robot and revokes its tokens.
	ChangePrincipal = Call[PrincipalChange, None]{Path: "/access/change", Target: PrincipalChange.target}
	// RemovePrincipal removes a user or a robot with its grants.
	RemovePrincipal = Call[RemovalRequest, None]{Path: "/access/remove", Target: RemovalRequest.target}
	// AddRobot adds a robot and returns its secret.
	AddRobot = Call[RobotRequest, RobotSecret]{Path: "/access/robot/add", Target: RobotRequest.target}
	// RotateRobot gives a robot a new secret.
	RotateRobot = Call[RotateRequest, RobotSecret]{Path: "/access/robot/rotate", Target: RotateRequest.target}
)

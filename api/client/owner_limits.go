package client

// OwnerLimits says what the owners of namespaces may do.
type OwnerLimits struct {
	// Public is true if owners may grant the `pull` permission to `anonymous`.
	Public bool `json:"public"`
	// Hosts lists the hosts that the webhooks and trust rules of namespaces may name. Each entry is `HOST` or
	// `*.DOMAIN`, and allows every port unless it ends in `:PORT`.
	Hosts []string `json:"hosts"`
	// RobotLifetime is the longest lifetime that a namespace's robot can be given, such as `90d`. It is omitted if there
	// is no limit.
	RobotLifetime string `json:"robot_lifetime,omitempty"`
}

// OwnerLimitsChange changes what the owners of namespaces may do. Whatever it omits stays as it is.
type OwnerLimitsChange struct {
	// Public says whether owners may grant the `pull` permission to `anonymous`.
	Public *bool `json:"public,omitempty"`
	// AllowHosts lists entries to add to the allowed hosts.
	AllowHosts []string `json:"allow_hosts,omitempty"`
	// RemoveHosts lists entries to remove from the allowed hosts.
	RemoveHosts []string `json:"remove_hosts,omitempty"`
	// RobotLifetime is the longest lifetime that a namespace's robot can be given, such as `90d`, or `unlimited`.
	// Existing robots keep their expiry.
	RobotLifetime string `json:"robot_lifetime,omitempty" api:"nonempty"`
}

func (r OwnerLimitsChange) target() string {
	return summarize("",
		Setting{Name: "public", Field: &r.Public},
		Setting{Name: "allow-host", Field: &r.AllowHosts, Syntax: Lines},
		Setting{Name: "remove-host", Field: &r.RemoveHosts, Syntax: Lines},
		Setting{Name: "robot-lifetime", Field: &r.RobotLifetime},
	)
}

var (
	// GetOwnerLimits returns what the owners of namespaces may do.
	GetOwnerLimits = Call[None, OwnerLimits]{Path: "/access/limits", Right: MayManage, Read: true}

	// SetOwnerLimits changes what the owners of namespaces may do, and returns the new limits. Existing grants, trust
	// rules and webhooks have no effect for as long as they exceed the limits.
	SetOwnerLimits = Call[OwnerLimitsChange, OwnerLimits]{Path: "/access/limits/set", Target: OwnerLimitsChange.target}
)

package client

import "strings"

// Group describes a group. A group exists as long as an account, a grant or an identity provider's mapping names it.
type Group struct {
	// Name is the name of the group, without the `group:` prefix.
	Name string `json:"name"`
	// Members lists the accounts that have been added to the group in Pier.
	Members []string `json:"members"`
	// Providers lists the identity providers that can put further users in the group when they log in.
	Providers []string `json:"providers"`
	// Grants lists the grants of the group.
	Grants []Grant `json:"grants"`
}

// MembersRequest names the accounts to add to a group, or to remove from it.
type MembersRequest struct {
	// Group is the name of the group, without the `group:` prefix.
	Group string `json:"group"`
	// Members lists the names of the accounts.
	Members []string `json:"members"`
}

func (r MembersRequest) target() string { return r.Group + " " + strings.Join(r.Members, ",") }

var (
	// ListGroups returns the groups, sorted by name.
	ListGroups = Call[None, []Group]{Path: "/access/groups", Read: true}

	// AddMembers adds accounts to a group, either all of them or none. The accounts stay in their other groups.
	AddMembers = Call[MembersRequest, None]{Path: "/access/group/add", Target: MembersRequest.target}

	// RemoveMembers removes accounts from a group, either all of them or none.
	RemoveMembers = Call[MembersRequest, None]{
		Path: "/access/group/remove", Revokes: true, Target: MembersRequest.target,
	}
)

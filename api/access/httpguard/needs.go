package httpguard

import (
	"pier/api/access/auth"
	"pier/internal/oci"
	"pier/internal/pattern"
)

// Need is what an endpoint requires of its caller. The zero value is invalid, so every endpoint must declare its need.
type Need int

// The order of these constants matters: only a session with Push or a later need may change the replicated state. The
// pattern ** stands for all repositories, and the operator is whoever connects through the node's local Unix socket.
const (
	// Login requires credentials or an anonymous token. The 401 response tells clients how to log in.
	Login Need = iota + 1
	// Catalog has the same requirement as Login. The handler must list only repositories that the caller may pull.
	Catalog
	// Self requires a user or robot, and lets it read its own permissions. While access control is off, anyone is allowed.
	Self
	// Pull requires the pull permission on the repository.
	Pull
	// PullAll requires the pull or monitor permission on **.
	PullAll
	// AdminUnlessOpen requires the admin permission on **. While access control is off, anyone is allowed.
	AdminUnlessOpen
	// ManageUnlessOpen is like Manage, but only for reading. While access control is off, anyone is allowed.
	ManageUnlessOpen
	// Status requires the monitor or backup permission on **. While access control is off, anyone is allowed.
	Status
	// Monitor requires the monitor permission on **. While access control is off, only the operator is allowed.
	Monitor

	// Push requires the push permission on the repository.
	Push
	// PushOrScan requires the push or the scan permission on the repository. Package images limits what a caller without
	// the push permission can store. Challenges and denials name the push permission.
	PushOrScan
	// Delete requires the delete permission on the repository.
	Delete
	// Purge is for changes that can't be undone, and requires the admin permission on the repository. While access
	// control is off, anyone is allowed.
	Purge
	// Admin requires the admin permission on **. While access control is off, only the operator is allowed.
	Admin
	// Backup requires the backup permission on **. While access control is off, only the operator is allowed.
	Backup
	// Account requires a user who may change their own password and personal tokens. See auth.Caller.OwnsAccount.
	Account
	// Report requires the report permission on any pattern; the handler must check each repository. While access control
	// is off, anyone is allowed.
	Report
	// Manage requires the admin permission on **, or the owner permission on any namespace. The handler must call
	// Session.ActIn before it makes a change. While access control is off, only the operator is allowed.
	Manage
)

// isAdministrative reports whether the need is denied to all network clients while access control is off.
func (n Need) isAdministrative() bool {
	return n == Admin || n == Monitor || n == Backup || n == Account || n == Manage
}

// Permission describes the access that a particular request requires.
type Permission struct {
	Need Need
	// Repo is the repository that a Pull, Push, Delete or Purge applies to.
	Repo oci.Repo
	// Namespace names the upstream registry if the client is using Pier as a mirror, and is empty otherwise.
	Namespace string
	// MountFrom is the repository from which a push wants to mount a blob. If it is set, the challenge in a 401
	// response asks for a token that can also pull from that repository.
	MountFrom oci.Repo

	// mounts requires the pull permission on MountFrom, or on all repositories if MountFrom is empty.
	mounts bool
	// owned is the namespace that a Manage applies to. If it is empty, any namespace will do.
	owned pattern.Namespace
	// also is an additional permission that the caller must have. See Session.Also.
	also *Permission
}

// right returns the permission that must be granted on Repo, or 0 if the need isn't about a single repository.
func (p Permission) right() auth.Right {
	switch p.Need {
	case Pull:
		return auth.Pull
	case Push, PushOrScan:
		return auth.Push
	case Delete:
		return auth.Delete
	case Purge:
		return auth.Admin
	}

	return 0
}

// allows reports whether the caller has everything that p requires.
func (p Permission) allows(perms *auth.Permissions, caller auth.Caller) bool {
	if p.also != nil && !p.also.allows(perms, caller) {
		return false
	}

	switch p.Need {
	case Login, Catalog:
		return true
	case Self:
		return mayReadSelf(perms, caller)
	case PullAll:
		return perms.HasOnCluster(caller, auth.Monitor) || perms.HasOnAll(caller, auth.Pull)
	case Status:
		return mayReadStatus(perms, caller)
	case Monitor:
		return perms.HasOnCluster(caller, auth.Monitor)
	case Backup:
		return perms.HasOnCluster(caller, auth.Backup)
	case Account:
		return perms.On() && caller.OwnsAccount()
	case Report:
		return mayReport(perms, caller)
	case AdminUnlessOpen:
		return !perms.On() || perms.IsAdmin(caller)
	case ManageUnlessOpen:
		return !perms.On() || perms.OwnsAny(caller)
	case Manage:
		return p.allowsManaging(perms, caller)
	case Admin:
		return perms.IsAdmin(caller)
	}

	return p.allowsOnRepository(perms, caller)
}

// allowsOnRepository is the part of allows for the needs that concern a single repository.
func (p Permission) allowsOnRepository(perms *auth.Permissions, caller auth.Caller) bool {
	switch p.Need {
	case Purge:
		_, granted := perms.Decide(caller, auth.Admin, string(p.Repo))
		return granted || !perms.On()
	case PushOrScan:
		_, granted := perms.Decide(caller, auth.Scan, string(p.Repo))
		return granted && p.allowsMount(perms, caller)
	case Pull, Push, Delete:
		_, granted := perms.Decide(caller, p.right(), string(p.Repo))
		return granted && p.allowsMount(perms, caller)
	}

	return false
}

// mayReport reports whether the caller may keep an in-use list. A token that was issued only for repositories, as for
// a pull, isn't enough.
func mayReport(perms *auth.Permissions, caller auth.Caller) bool {
	if !perms.On() {
		return true
	}

	inScope := caller.Scope == nil || caller.Scope.Catalog || caller.Scope.Cluster
	return inScope && perms.HasOnAny(caller, auth.Report)
}

// mayReadSelf reports whether the caller may read its own permissions. A token that was issued only for repositories
// isn't enough.
func mayReadSelf(perms *auth.Permissions, caller auth.Caller) bool {
	inScope := caller.Scope == nil || caller.Scope.Catalog || caller.Scope.Cluster
	return !perms.On() || (caller.IsLoggedIn() && inScope)
}

// mayReadStatus reports whether the caller may see the status of the cluster.
func mayReadStatus(perms *auth.Permissions, caller auth.Caller) bool {
	return !perms.On() || perms.HasOnCluster(caller, auth.Monitor) || perms.HasOnCluster(caller, auth.Backup)
}

// allowsManaging reports whether the caller owns the namespace of p, or any namespace if p names none.
func (p Permission) allowsManaging(perms *auth.Permissions, caller auth.Caller) bool {
	if p.owned == "" {
		return perms.OwnsAny(caller)
	}
	return perms.Owns(caller, p.owned)
}

// allowsMount reports whether the caller may read the source of a blob mount. It returns true if p involves no mount.
func (p Permission) allowsMount(perms *auth.Permissions, caller auth.Caller) bool {
	if !p.mounts {
		return true
	}
	if p.MountFrom == "" {
		return perms.HasOnAll(caller, auth.Pull)
	}

	_, granted := perms.Decide(caller, auth.Pull, string(p.MountFrom))
	return granted
}

// scope returns the space-separated scopes that a client must request for its token to cover the permission.
func (p Permission) scope() string {
	switch p.Need {
	case Account:
		return auth.AccountScope().String()
	case Admin, AdminUnlessOpen, Status, Monitor, Backup, Manage, ManageUnlessOpen:
		return auth.ClusterScope().String()
	case Self:
		return auth.CatalogScope().String() + " " + auth.ClusterScope().String()
	case Catalog, Report:
		return auth.CatalogScope().String()
	case Pull, Push, PushOrScan, Delete, Purge:
		scope := auth.RepositoryScope(string(p.Repo), p.right()).String()
		if p.MountFrom != "" && p.MountFrom != p.Repo {
			scope = auth.RepositoryScope(string(p.MountFrom), auth.Pull).String() + " " + scope
		}
		return scope
	}

	return ""
}

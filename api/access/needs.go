package access

import (
	"pier/api/auth"
	"pier/fsm"
)

// Need is what an endpoint requires from its caller. The zero value is invalid, so that every endpoint must name one.
type Need int

const (
	// Login needs a login or an anonymous token. Clients learn from the refusal how to log in.
	Login Need = iota + 1
	// Catalog needs the same as Login. The handler shows only repositories that the caller may pull.
	Catalog
	// Pull needs the right to pull the repository.
	Pull
	// PullAll needs pull or monitor on **.
	PullAll
	// AdminUnlessOpen needs admin on **, and nothing while access control is off.
	AdminUnlessOpen
	// Status needs monitor or backup on **, and nothing while access control is off.
	Status
	// Monitor needs monitor on **. While access control is off, only the operator has it.
	Monitor
	// Push needs the right to push to the repository. Only Push and the needs after it may change the replicated state,
	// so the order matters.
	Push
	// Delete needs the right to delete in the repository.
	Delete
	// Purge needs the right admin on the repository, and nothing while access control is off. It is for changes that
	// can't be undone.
	Purge
	// Admin needs admin on **. While access control is off, only the operator has it.
	Admin
	// Backup needs backup on **. While access control is off, only the operator has it.
	Backup
	// Account needs a user that may change its own password and tokens, see auth.Caller.OwnsAccount.
	Account
)

// isAdministrative reports whether no client has the need while access control is off.
func (n Need) isAdministrative() bool {
	return n == Admin || n == Monitor || n == Backup || n == Account
}

// Permission is a Need. For Pull, Push, Delete and Purge, it also names a repository.
type Permission struct {
	Need Need
	Repo fsm.Repo
	// Namespace is the registry that the client uses this one as a mirror of, or empty.
	Namespace string
	// MountFrom is the repository that a push wants to mount a blob from. The 401 answer then asks for a token that
	// also allows pulling from there.
	MountFrom fsm.Repo
	mounts    bool        // the caller must be able to pull MountFrom, or all repositories if it is empty
	also      *Permission // another permission that the caller must have
}

// right returns the right that the permission needs on Repo, or 0.
func (p Permission) right() auth.Right {
	switch p.Need {
	case Pull:
		return auth.Pull
	case Push:
		return auth.Push
	case Delete:
		return auth.Delete
	case Purge:
		return auth.Admin
	}
	return 0
}

func (p Permission) allows(perms *auth.Permissions, c auth.Caller) bool {
	if p.also != nil && !p.also.allows(perms, c) {
		return false
	}
	switch p.Need {
	case Login, Catalog:
		return true
	case PullAll:
		return perms.HasOnCluster(c, auth.Monitor) || perms.HasOnAll(c, auth.Pull)
	case Status:
		return !perms.On() || perms.HasOnCluster(c, auth.Monitor) || perms.HasOnCluster(c, auth.Backup)
	case Monitor:
		return perms.HasOnCluster(c, auth.Monitor)
	case Backup:
		return perms.HasOnCluster(c, auth.Backup)
	case Account:
		return perms.On() && c.OwnsAccount()
	case AdminUnlessOpen:
		return !perms.On() || perms.IsAdmin(c)
	case Admin:
		return perms.IsAdmin(c)
	case Purge:
		_, ok := perms.Decide(c, auth.Admin, string(p.Repo))
		return ok || !perms.On()
	case Pull, Push, Delete:
		_, ok := perms.Decide(c, p.right(), string(p.Repo))
		return ok && (!p.mounts || mayMount(perms, c, p.MountFrom))
	}
	return false
}

// mayMount reports whether the caller may mount blobs from a repository, or from any if it is empty.
func mayMount(perms *auth.Permissions, c auth.Caller, from fsm.Repo) bool {
	if from == "" {
		return perms.HasOnAll(c, auth.Pull)
	}
	_, ok := perms.Decide(c, auth.Pull, string(from))
	return ok
}

// scope returns the token scope that allows the permission.
func (p Permission) scope() string {
	switch p.Need {
	case Account:
		return auth.AccountScope().String()
	case Admin, AdminUnlessOpen, Status, Monitor, Backup:
		return auth.ClusterScope().String()
	case Catalog:
		return auth.CatalogScope().String()
	case Pull, Push, Delete, Purge:
		scope := auth.RepositoryScope(string(p.Repo), p.right()).String()
		if p.MountFrom != "" && p.MountFrom != p.Repo {
			scope = auth.RepositoryScope(string(p.MountFrom), auth.Pull).String() + " " + scope
		}
		return scope
	}
	return ""
}

package httpguard

import (
	"slices"
	"time"

	"pier/api/access/auth"
	"pier/internal/oci"
	"pier/internal/pattern"
)

// author returns the current permissions, and the account that had a name at the given time. If that account has been
// removed or disabled since, or the permissions can't be read, the caller has no permissions.
func (c *Control) author(name string, at time.Time) (*auth.Permissions, auth.Caller) {
	snap, err := c.Snapshot()
	if err != nil || snap.Removed[name].After(at) {
		return new(auth.Permissions), auth.Caller{}
	}

	account, exists := snap.Permissions.Find(name)
	if !exists && name == auth.Operator().Name {
		return snap.Permissions, auth.Operator()
	}

	caller, _ := snap.Permissions.Active(name, c.Now())
	caller.Groups = slices.Concat(caller.Groups, account.LoginGroups)
	return snap.Permissions, caller
}

// IsAdministrator implements images.Authors.
func (c *Control) IsAdministrator(name string, at time.Time) bool {
	permissions, caller := c.author(name, at)
	return permissions.IsAdmin(caller)
}

// IsScanner implements images.Authors.
func (c *Control) IsScanner(name string, at time.Time, repo oci.Repo, independent bool) bool {
	permissions, caller := c.author(name, at)
	_, mayScan := permissions.Decide(caller, auth.Scan, string(repo))
	_, mayPush := permissions.Decide(caller, auth.Push, string(repo))

	return mayScan && !mayPush && (!independent || c.ScansForAdministrators(name, repo))
}

// ScansForAdministrators implements images.Authors.
func (c *Control) ScansForAdministrators(name string, repo oci.Repo) bool {
	permissions, caller := c.author(name, c.Now())
	account, _ := permissions.Find(name)

	return account.Namespace == "" &&
		permissions.IsAssigned(caller, auth.Scan, string(repo)) &&
		!permissions.IsAssigned(caller, auth.Push, string(repo))
}

// IsActive implements images.Authors.
func (c *Control) IsActive(name string, at time.Time) bool {
	_, caller := c.author(name, at)
	return caller.Name != ""
}

// MayBeTrusted implements images.Authors.
func (c *Control) MayBeTrusted(name string, namespace pattern.Namespace) bool {
	snap, err := c.Snapshot()
	if err != nil {
		return false
	}

	account, exists := snap.Permissions.Find(name)
	return exists && account.Namespace.Includes(namespace)
}

package auth

import (
	"slices"
	"strings"
)

// Permissions is a snapshot of users, robots and grants. It is immutable and safe for concurrent use. The zero value
// has access control on and allows nothing.
type Permissions struct {
	open       bool
	principals map[string]Principal
	bound      map[externalUser]string // the names of the users that have logged in at a provider
	grants     map[string]*patterns
	providers  map[string]Provider
	passwords  bool // some provider checks passwords
}

// externalUser is a user's permanent ID at a provider.
type externalUser struct{ provider, id string }

// NewPermissions returns the permissions of a cluster. If on is false, access control is off and any caller may use all
// repositories, but not change the cluster over the network.
func NewPermissions(on bool, principals []Principal, grants []Grant, providers ...Provider) *Permissions {
	d := &Permissions{
		open: !on, principals: make(map[string]Principal, len(principals)), grants: make(map[string]*patterns),
		providers: make(map[string]Provider, len(providers)), bound: make(map[externalUser]string),
	}
	for _, p := range providers {
		d.providers[p.Name] = p
		d.passwords = d.passwords || p.Passwords
	}
	for _, p := range principals {
		d.principals[p.Name] = p
		if p.ExternalID != "" {
			d.bound[externalUser{p.Provider, p.ExternalID}] = p.Name
		}
	}
	for _, g := range grants {
		tree, ok := d.grants[g.Subject]
		if !ok {
			tree = &patterns{}
			d.grants[g.Subject] = tree
		}
		tree.add(g)
	}
	return d
}

// On reports whether access control is on.
func (d *Permissions) On() bool { return !d.open }

// Find returns a principal by name.
func (d *Permissions) Find(name string) (Principal, bool) {
	p, ok := d.principals[name]
	return p, ok
}

// Decide reports whether the caller has the right on the repository, and by which grant. It looks at the caller's own
// grants first, then at those of its groups, of authenticated, and of anonymous. The grant is empty if access control
// is off or the caller is the operator. Delete also requires Pull, because the answer reveals whether something exists.
func (d *Permissions) Decide(c Caller, want Right, repo string) (Grant, bool) {
	switch {
	case c.Kind == KindOperator:
		return Grant{}, true
	case c.Kind == "" || !c.permits(want) || c.Scope != nil && !c.Scope.allows(want, repo):
		return Grant{}, false
	case d.open:
		return Grant{}, want != Admin
	}
	g, ok := d.find(c, want, repo)
	if ok && want == Delete && !g.Right.includes(Pull) {
		if _, sees := d.find(c, Pull, repo); !sees {
			return Grant{}, false
		}
	}
	return g, ok
}

// find returns a grant of the right. It doesn't check what else the right requires.
func (d *Permissions) find(c Caller, want Right, repo string) (Grant, bool) {
	if c.Kind != KindAnonymous {
		if g, ok := d.granted(c.Name, want, repo); ok {
			return g, true
		}
		for _, group := range c.Groups {
			if g, ok := d.granted(GroupSubject(group), want, repo); ok {
				return g, true
			}
		}
		if g, ok := d.granted(Authenticated, want, repo); ok {
			return g, true
		}
	}
	return d.granted(Anonymous, want, repo)
}

func (d *Permissions) granted(subject string, want Right, repo string) (Grant, bool) {
	tree, ok := d.grants[subject]
	if !ok {
		return Grant{}, false
	}
	return tree.match(repo, want)
}

// LacksPull explains why Decide refused the caller. It returns true if the caller has the right, but not Pull (Delete
// requires both). It returns false if the caller lacks the right itself.
func (d *Permissions) LacksPull(c Caller, want Right, repo string) bool {
	_, granted := d.find(c, want, repo)
	return granted && c.permits(want)
}

// HasOnAll reports whether the caller has the right on every repository, including future ones.
func (d *Permissions) HasOnAll(c Caller, want Right) bool {
	switch {
	case c.Kind == KindOperator:
		return true
	case c.Kind == "" || c.Scope != nil:
		return false
	case d.open:
		return want != Admin
	}
	return d.everywhere(c, want)
}

// IsAdmin reports whether the caller may change the cluster, which requires Admin on **.
func (d *Permissions) IsAdmin(c Caller) bool { return d.HasOnCluster(c, Admin) }

// HasOnCluster reports whether the caller has Admin, Backup or Monitor on **. While access control is off, only the
// operator has them.
func (d *Permissions) HasOnCluster(c Caller, want Right) bool {
	if c.Kind == KindOperator {
		return true
	}
	return !d.open && (c.Scope == nil || c.Scope.Cluster) && d.everywhere(c, want)
}

// Subjects returns the subjects of the grants that apply to the caller.
func (c Caller) Subjects() []string {
	all := []string{Anonymous}
	if c.IsLoggedIn() {
		all = append(all, Authenticated, c.Name)
		for _, g := range c.Groups {
			all = append(all, GroupSubject(g))
		}
	}
	return all
}

func (d *Permissions) everywhere(c Caller, want Right) bool {
	return c.permits(want) && slices.ContainsFunc(c.Subjects(), func(subject string) bool {
		tree := d.grants[subject]
		return tree != nil && tree.deep != nil &&
			slices.ContainsFunc(tree.deep.grants, func(g Grant) bool { return g.Right.includes(want) })
	})
}

// Prefixes returns prefixes that cover the names of all repositories on which the caller has the right. They are
// sorted, and none begins with another.
func (d *Permissions) Prefixes(c Caller, want Right) []string {
	if d.open || c.Kind == KindOperator {
		return []string{""}
	}
	var all []string
	for _, subject := range c.Subjects() {
		if tree := d.grants[subject]; tree != nil {
			all = tree.prefixes(all, "", want)
		}
	}
	slices.Sort(all)
	out := all[:0]
	for _, p := range all {
		if len(out) == 0 || !strings.HasPrefix(p, out[len(out)-1]) {
			out = append(out, p)
		}
	}
	return out
}

// includes reports whether r is enough for want.
func (r Right) includes(want Right) bool {
	return r == want || r == Admin || r == Push && want == Pull
}

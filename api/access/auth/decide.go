package auth

import (
	"slices"
	"strings"

	"pier/internal/pattern"
)

// Permissions is a snapshot of users, robots and grants. It is immutable and safe for concurrent use. The zero value
// has access control turned on, and allows nothing.
type Permissions struct {
	// open is true if access control is off.
	open       bool
	principals map[string]Principal
	// logins maps each Principal.Login to the name of its robot.
	logins map[string]string
	// bound maps the permanent ID of each external user who has logged in to that user's account name.
	bound map[externalUser]string
	// grants holds the grants of each subject.
	grants map[string]*patterns
	// assigned holds only the grants that administrators have made.
	assigned map[string]*patterns
	// namespaces has each namespace that has an owner. The value is true if an administrator has named an owner.
	namespaces map[pattern.Namespace]bool
	// memberships maps each subject that an administrator has made an owner to those namespaces.
	memberships map[string][]pattern.Namespace
	// owned holds the namespaces on which each subject has the Owner permission.
	owned     map[string][]pattern.Namespace
	providers map[string]Provider
	// delegatedGroups is set by WithDelegatedGroups.
	delegatedGroups map[string][]pattern.Namespace
	// passwords is true if at least one identity provider checks passwords.
	passwords bool
}

// externalUser identifies a user by an identity provider and the permanent ID that the provider has assigned.
type externalUser struct{ provider, id string }

// NewPermissions indexes a cluster's accounts, grants and identity providers. If on is false, access control is off:
// anyone may pull, push and delete in every repository, but nobody may administer the cluster over the network.
func NewPermissions(on bool, principals []Principal, grants []Grant, providers ...Provider) *Permissions {
	p := &Permissions{
		open:        !on,
		principals:  make(map[string]Principal, len(principals)),
		logins:      make(map[string]string),
		bound:       make(map[externalUser]string),
		grants:      make(map[string]*patterns),
		assigned:    make(map[string]*patterns),
		namespaces:  make(map[pattern.Namespace]bool),
		memberships: make(map[string][]pattern.Namespace),
		owned:       make(map[string][]pattern.Namespace),
		providers:   make(map[string]Provider, len(providers)),
	}

	for _, provider := range providers {
		p.providers[provider.Name] = provider
		if provider.Passwords {
			p.passwords = true
		}
	}

	for _, principal := range principals {
		if principal.Namespace != "" {
			principal.Groups = nil // A group's grants could reach outside the robot's namespace.
		}

		p.principals[principal.Name] = principal
		if principal.Login != "" {
			p.logins[principal.Login] = principal.Name
		}
		if principal.ExternalID != "" {
			p.bound[externalUser{principal.Provider, principal.ExternalID}] = principal.Name
		}
	}

	for _, grant := range grants {
		if p.principals[grant.Subject].Namespace.Contains(grant.Pattern) {
			p.addGrant(grant)
		}
	}

	return p
}

func (p *Permissions) addGrant(grant Grant) {
	addTo := func(trees map[string]*patterns) {
		if trees[grant.Subject] == nil {
			trees[grant.Subject] = &patterns{}
		}
		trees[grant.Subject].add(grant)
	}

	addTo(p.grants)
	if !grant.Delegated {
		addTo(p.assigned)
	}

	namespace, ok := OwnedNamespace(grant.Right.String(), grant.Pattern)
	if !ok {
		return
	}

	p.owned[grant.Subject] = append(p.owned[grant.Subject], namespace)
	p.namespaces[namespace] = p.namespaces[namespace] || !grant.Delegated
	if !grant.Delegated {
		p.memberships[grant.Subject] = append(p.memberships[grant.Subject], namespace)
	}
}

// On reports whether access control is on.
func (p *Permissions) On() bool { return !p.open }

// Find returns the user or robot with the given name, even if the account is disabled or has expired.
func (p *Permissions) Find(name string) (Principal, bool) {
	principal, ok := p.principals[name]
	return principal, ok
}

// Decide reports whether the caller has a permission on a repository, and returns the grant that confers it. It checks
// the caller's own grants first, then those of the caller's groups, of "authenticated" and of "anonymous". The returned
// grant is empty if access control is off, or if the caller is the [Operator], who needs no grants.
//
// Delete also requires Pull, because the response to a deletion reveals whether something exists.
func (p *Permissions) Decide(caller Caller, want Right, repo string) (Grant, bool) {
	switch {
	case caller.Kind == KindOperator:
		return Grant{}, true
	case caller.Kind == "" || !caller.permits(want):
		return Grant{}, false
	case caller.Scope != nil && !caller.Scope.allows(want, repo):
		return Grant{}, false
	case p.open:
		return Grant{}, want != Admin
	}

	grant, ok := p.find(caller, want, repo)
	if !ok {
		return Grant{}, false
	}

	if want == Delete && !grant.Right.Includes(Pull) {
		if _, mayPull := p.find(caller, Pull, repo); !mayPull {
			return Grant{}, false
		}
	}

	return grant, true
}

// find returns a grant that gives the caller a permission on a repository. Unlike Decide, it ignores the restrictions
// of the caller's token, and the rule that Delete requires Pull.
func (p *Permissions) find(caller Caller, want Right, repo string) (Grant, bool) {
	if !p.reaches(caller, want, repo) {
		return Grant{}, false
	}

	if caller.Kind != KindAnonymous {
		if grant, ok := p.findOwn(caller, want, repo); ok {
			return grant, true
		}

		if grant, ok := p.granted(Authenticated, want, repo); ok {
			return grant, true
		}
	}

	return p.granted(Anonymous, want, repo)
}

// IsGranted reports whether a grant to exactly this subject confers a permission on a repository.
func (p *Permissions) IsGranted(subject string, want Right, repo string) bool {
	_, ok := p.granted(subject, want, repo)
	return ok
}

// findOwn searches the grants of the caller's account and groups, but not those for everybody.
func (p *Permissions) findOwn(caller Caller, want Right, repo string) (Grant, bool) {
	if grant, ok := p.granted(caller.Name, want, repo); ok {
		return grant, true
	}

	for _, group := range caller.Groups {
		if grant, ok := p.granted(GroupSubject(group), want, repo); ok {
			return grant, true
		}
	}

	return Grant{}, false
}

// ReadsOnlyToScan reports whether Scan is the only permission to read a repository that the caller's account and groups
// have. Grants for everybody don't count, or else a scanner would keep all public images in use.
func (p *Permissions) ReadsOnlyToScan(caller Caller, repo string) bool {
	if p.open || !caller.IsLoggedIn() {
		return false
	}
	if _, mayUse := p.findOwn(caller, use, repo); mayUse {
		return false
	}

	_, mayScan := p.findOwn(caller, Scan, repo)
	return mayScan
}

// granted searches the grants of a single subject.
func (p *Permissions) granted(subject string, want Right, repo string) (Grant, bool) {
	tree, ok := p.grants[subject]
	if !ok {
		return Grant{}, false
	}

	return tree.match(repo, want)
}

// LacksPull helps to explain a denial, and is only meaningful after Decide has returned false. It returns true if the
// caller does have the wanted permission, and was denied only because Delete also requires Pull.
func (p *Permissions) LacksPull(caller Caller, want Right, repo string) bool {
	_, granted := p.find(caller, want, repo)
	return granted && caller.permits(want)
}

// HasOnAll reports whether the caller has a permission on every repository, including those that don't exist yet. It
// returns false for a caller that is restricted to the scopes of an access token.
func (p *Permissions) HasOnAll(caller Caller, want Right) bool {
	switch {
	case caller.Kind == KindOperator:
		return true
	case caller.Kind == "" || caller.Scope != nil:
		return false
	case p.open:
		return want != Admin
	}

	return p.everywhere(caller, want)
}

// HasOnAny reports whether the caller has been granted a permission on at least one pattern. It ignores the scopes of
// the caller's access token.
func (p *Permissions) HasOnAny(caller Caller, want Right) bool {
	isGranted := func(subject string) bool { return p.grants[subject].hasGrantBelow(want) }
	return caller.permits(want) && slices.ContainsFunc(caller.Subjects(), isGranted)
}

// IsAdmin reports whether the caller may administer the cluster, which requires a grant of Admin on the pattern **.
func (p *Permissions) IsAdmin(caller Caller) bool { return p.HasOnCluster(caller, Admin) }

// HasOnCluster reports whether the caller has a cluster-wide permission: Admin, Backup or Monitor, granted on the
// pattern **. While access control is off, only callers on the local Unix socket have these permissions.
func (p *Permissions) HasOnCluster(caller Caller, want Right) bool {
	if caller.Kind == KindOperator {
		return true
	}

	inScope := caller.Scope == nil || caller.Scope.Cluster
	return !p.open && inScope && p.everywhere(caller, want)
}

// Subjects returns every grant subject that applies to the caller: "anonymous" and, if the caller is logged in,
// "authenticated", the caller's name and the caller's groups.
func (c Caller) Subjects() []string {
	subjects := []string{Anonymous}
	if !c.IsLoggedIn() {
		return subjects
	}

	subjects = append(subjects, Authenticated, c.Name)
	for _, group := range c.Groups {
		subjects = append(subjects, GroupSubject(group))
	}

	return subjects
}

// everywhere reports whether the caller has been granted a permission on the pattern **.
func (p *Permissions) everywhere(caller Caller, want Right) bool {
	if !caller.permits(want) || !p.reaches(caller, want, Everything) {
		return false
	}

	isGranted := func(subject string) bool { return p.isGrantedEverywhere(subject, want) }
	return slices.ContainsFunc(caller.Subjects(), isGranted)
}

func (p *Permissions) isGrantedEverywhere(subject string, want Right) bool {
	tree := p.grants[subject]
	return tree != nil && tree.deep != nil && tree.deep.hasGrant(want)
}

// Prefixes returns name prefixes that together cover every repository on which the caller has a permission. They may
// cover other repositories too. The result is sorted, and no element is a prefix of another.
func (p *Permissions) Prefixes(caller Caller, want Right) []string {
	if p.open || caller.Kind == KindOperator {
		return []string{""}
	}

	var prefixes []string
	for _, subject := range caller.Subjects() {
		if tree := p.grants[subject]; tree != nil {
			prefixes = tree.prefixes(prefixes, "", want)
		}
	}
	slices.Sort(prefixes)

	kept := prefixes[:0]
	for _, prefix := range prefixes {
		covered := len(kept) > 0 && strings.HasPrefix(prefix, kept[len(kept)-1])
		if !covered {
			kept = append(kept, prefix)
		}
	}

	return kept
}

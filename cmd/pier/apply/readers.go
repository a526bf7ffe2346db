package apply

import (
	"cmp"
	"context"
	"maps"
	"slices"

	"pier/api/access/auth"
	"pier/api/client"
	"pier/internal/pattern"
)

// accessEdit is the part of a change that decides who can read a repository. At most one of its fields is set.
type accessEdit struct {
	grant   *client.Grant // is added or removed
	account *auth.Principal
	limits  *client.OwnerLimits
	// mirrored is the prefix under which an upstream begins to serve what its credentials can read.
	mirrored *pattern.Namespace
}

// NoteNewReaders adds details to the changes that let more people read existing images. Call it once with the changes
// of all files, because a grant in one file can apply to a group's new member in another. It fails if the cluster's
// permissions or repositories can't be read.
func NoteNewReaders(ctx context.Context, c *client.Client, changes []Change) error {
	if !slices.ContainsFunc(changes, func(c Change) bool { return c.access != accessEdit{} }) {
		return nil
	}

	rules, err := readAccessRules(ctx, c)
	if err != nil {
		return err
	}

	repos, err := c.RepositoriesWithTrash(ctx)
	if err != nil {
		return err
	}

	before := rules.permissions()
	for i := range changes {
		rules.edit(&changes[i])
	}
	after := rules.permissions()

	gains := make(map[*Change]map[string][]string)
	for _, repo := range repos {
		then := auth.Audience{Permissions: before, Repository: repo}
		now := auth.Audience{Permissions: after, Repository: repo}

		for _, reader := range auth.NewReaders(then, now) {
			cause := rules.causeOf(reader)
			if gains[cause] == nil {
				gains[cause] = make(map[string][]string)
			}
			gains[cause][reader.Subject] = append(gains[cause][reader.Subject], repo)
		}
	}

	for change, reposOf := range gains {
		for _, subject := range slices.Sorted(maps.Keys(reposOf)) {
			change.noteReader(subject, reposOf[subject])
		}
	}

	return rules.noteUpstreamReaders(ctx, c, changes)
}

// noteUpstreamReaders does the work of NoteNewReaders for the upstreams that have credentials. Their private images can
// be pulled although no repository has them yet.
func (r *accessRules) noteUpstreamReaders(ctx context.Context, c *client.Client, changes []Change) error {
	for i, change := range changes {
		if prefix := change.access.mirrored; prefix != nil {
			for _, subject := range r.readersWithin(*prefix) {
				changes[i].noteReader(subject, []string{change.Name})
			}
		}
	}

	if r.isOwnersView {
		return nil // Owners may not list the upstreams.
	}

	upstreams, err := client.ListUpstreams.Do(ctx, c, client.None{})
	if err != nil {
		return err
	}

	for _, listed := range upstreams {
		u, err := Upstream{Name: listed.Name, Settings: listed.Settings}.parse()
		if err != nil {
			return err
		}

		for _, grant := range r.effectiveGrants() {
			change := r.additionOf(grant)
			if change != nil && u.User != "" && readsWithin(grant, pattern.Namespace(u.As)) {
				change.noteReader(grant.Subject, []string{u.Name})
			}
		}
	}
	return nil
}

// noteReader adds a detail that says to which existing repositories the change admits a subject.
func (c *Change) noteReader(subject string, repos []string) {
	readers := client.NewReaders{Subjects: []string{subject}}
	c.Details = append(c.Details, readers.Describe(repos...))
	c.Publishes = c.Publishes || readers.IsPublic()
}

// accessRules holds what decides who can read a repository, as far as the caller can see it.
type accessRules struct {
	isOn         bool
	isOwnersView bool
	accounts     map[string]auth.Principal
	// grants says for each grant whether an owner has made it. The limits can suspend such a grant.
	grants map[client.Grant]bool
	limits client.OwnerLimits

	// These fields record which changes have edited the rules.
	grantChanges   map[client.Grant]*Change
	accountChanges map[string]*Change
	limitsChange   *Change
}

func readAccessRules(ctx context.Context, c *client.Client) (*accessRules, error) {
	access, err := client.ListAccess.Do(ctx, c, client.None{})
	if err != nil {
		return nil, err
	}

	limits, err := client.GetOwnerLimits.Do(ctx, c, client.None{})
	if err != nil {
		return nil, err
	}

	rules := &accessRules{
		isOn:           access.On,
		isOwnersView:   len(access.Namespaces) > 0,
		accounts:       make(map[string]auth.Principal),
		grants:         make(map[client.Grant]bool),
		limits:         limits,
		grantChanges:   make(map[client.Grant]*Change),
		accountChanges: make(map[string]*Change),
	}

	for _, account := range access.Principals {
		isLockedOut := account.Disabled || account.State == client.StateExpired
		rules.accounts[account.Name] = auth.Principal{Name: account.Name, Groups: account.Groups, Disabled: isLockedOut}
	}
	for _, grant := range access.Grants {
		rules.grants[grant] = false
	}
	for _, grant := range access.Delegated {
		rules.grants[grant] = true
	}

	return rules, nil
}

// edit updates the rules as the change will update those of the cluster.
func (r *accessRules) edit(c *Change) {
	switch edit := c.access; {
	case edit.grant != nil && c.Action == actionRemove:
		delete(r.grants, *edit.grant)

	case edit.grant != nil:
		r.grants[*edit.grant] = false // The plan has checked that the limits allow the grant.
		r.grantChanges[*edit.grant] = c

	case edit.account != nil:
		r.accounts[edit.account.Name] = *edit.account
		r.accountChanges[edit.account.Name] = c

	case edit.limits != nil:
		r.limits = *edit.limits
		r.limitsChange = c
	}
}

// causeOf returns the change that admits a new reader. If neither the grant nor the account has changed, the limits
// must have ended the grant's suspension.
func (r *accessRules) causeOf(reader auth.Reader) *Change {
	return cmp.Or(r.additionOf(reader.Grant), r.accountChanges[reader.Subject], r.limitsChange)
}

// additionOf returns the change that adds a grant, or nil if the grant exists already.
func (r *accessRules) additionOf(grant auth.Grant) *Change {
	return r.grantChanges[client.Grant{Subject: grant.Subject, Right: grant.Right.String(), Pattern: grant.Pattern}]
}

// readsWithin reports whether a grant, other than an administrator's, lets its subject read any name below a prefix.
func readsWithin(grant auth.Grant, prefix pattern.Namespace) bool {
	isAdmin := grant.Right == auth.Admin && grant.Pattern == pattern.All
	overlaps := prefix == "" || len(prefix.Narrow(pattern.Pattern(grant.Pattern))) > 0
	return overlaps && grant.Right.Includes(auth.Pull) && !isAdmin
}

// readersWithin returns the subjects, apart from administrators, that can read any name below a prefix.
func (r *accessRules) readersWithin(prefix pattern.Namespace) []string {
	var subjects []string
	for _, grant := range r.effectiveGrants() {
		if readsWithin(grant, prefix) {
			subjects = append(subjects, grant.Subject)
		}
	}

	slices.Sort(subjects)
	return slices.Compact(subjects)
}

func (r *accessRules) permissions() *auth.Permissions {
	return auth.NewPermissions(r.isOn, slices.Collect(maps.Values(r.accounts)), r.effectiveGrants())
}

func (r *accessRules) effectiveGrants() []auth.Grant {
	var grants []auth.Grant
	for grant, isDelegated := range r.grants {
		right, err := auth.ParseRight(grant.Right)
		isSuspended := isDelegated && auth.CheckOwnersGrant(grant.Subject, grant.Right, r.limits.Public) != nil
		if err == nil && !isSuspended {
			grants = append(grants, auth.Grant{Subject: grant.Subject, Right: right, Pattern: grant.Pattern})
		}
	}

	return grants
}

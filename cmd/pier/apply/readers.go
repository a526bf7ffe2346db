package apply

import (
	"cmp"
	"context"
	"maps"
	"slices"

	"pier/api/access/auth"
	"pier/api/client"
)

// accessEdit is the part of a change that decides who can read a repository. At most one of its fields is set.
type accessEdit struct {
	grant    *client.Grant // is added or removed
	account  *auth.Principal
	limits   *client.OwnerLimits
	upstream *client.UpstreamStep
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
	grantsBefore := rules.effectiveGrants()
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

	return rules.noteUpstreamReaders(ctx, c, changes, grantsBefore)
}

// noteUpstreamReaders asks the node who gains access to the private images of upstreams, and notes them at the change
// that admits them.
func (r *accessRules) noteUpstreamReaders(
	ctx context.Context, c *client.Client, changes []Change, grantsBefore map[client.Grant]bool,
) error {
	grants := r.effectiveGrants()
	request := client.UpstreamReadersRequest{Grant: without(grants, grantsBefore), Revoke: without(grantsBefore, grants)}

	upstreamChanges := make(map[string]*Change)
	for i, change := range changes {
		if step := change.access.upstream; step != nil {
			request.Steps = append(request.Steps, *step)
			upstreamChanges[change.Name] = &changes[i]
		}
	}

	// Owners may not know the upstreams.
	if r.isOwnersView || len(request.Steps)+len(request.Grant) == 0 {
		return nil
	}

	gains, err := client.PreviewUpstreamReaders.Do(ctx, c, request)
	if err != nil {
		return err
	}

	for _, gain := range gains {
		for _, grant := range gain.Grants {
			// Another client may have changed the grants meanwhile.
			if cause := cmp.Or(upstreamChanges[gain.Name], r.grantChanges[grant], r.limitsChange); cause != nil {
				cause.noteReader(grant.Subject, []string{gain.Name})
			}
		}
	}
	return nil
}

// without returns the grants in a that aren't in b, in a stable order.
func without(a, b map[client.Grant]bool) []client.Grant {
	var rest []client.Grant
	for grant := range a {
		if !b[grant] {
			rest = append(rest, grant)
		}
	}

	slices.SortFunc(rest, func(x, y client.Grant) int { return cmp.Compare(x.Subject, y.Subject) })
	return rest
}

// noteReader adds a detail that says to which existing repositories the change admits a subject.
func (c *Change) noteReader(subject string, repos []string) {
	readers := client.NewReaders{Subjects: []string{subject}}
	if detail := readers.Describe(repos...); !slices.Contains(c.Details, detail) {
		c.Details = append(c.Details, detail)
	}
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

func (r *accessRules) permissions() *auth.Permissions {
	var grants []auth.Grant
	for grant := range r.effectiveGrants() {
		if right, err := auth.ParseRight(grant.Right); err == nil {
			grants = append(grants, auth.Grant{Subject: grant.Subject, Right: right, Pattern: grant.Pattern})
		}
	}

	return auth.NewPermissions(r.isOn, slices.Collect(maps.Values(r.accounts)), grants)
}

// effectiveGrants returns the set of grants that the limits don't suspend.
func (r *accessRules) effectiveGrants() map[client.Grant]bool {
	effective := make(map[client.Grant]bool)
	for grant, isDelegated := range r.grants {
		if !isDelegated || auth.CheckOwnersGrant(grant.Subject, grant.Right, r.limits.Public) == nil {
			effective[grant] = true
		}
	}

	return effective
}

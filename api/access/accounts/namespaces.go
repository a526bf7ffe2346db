package accounts

import (
	"cmp"
	"context"
	"errors"
	"slices"

	"pier/api/access/auth"
	"pier/api/client"
	"pier/fsm"
	"pier/images"
	"pier/images/propose"
	"pier/internal/model"
	"pier/internal/pattern"
	"pier/internal/units"
)

// Owners maps each namespace to the subjects that own it.
func (a *Accounts) Owners() (map[pattern.Namespace][]string, error) {
	snapshot, err := a.snapshot()
	if err != nil {
		return nil, err
	}

	owners := map[pattern.Namespace][]string{}
	for _, grant := range snapshot.Stored.Grants {
		if namespace, ok := auth.OwnedNamespace(grant.Right, grant.Pattern); ok {
			owners[namespace] = append(owners[namespace], grant.Subject)
		}
	}
	return owners, nil
}

// checkNoQuota returns an error if a policy for exactly this pattern has a quota.
func (a *Accounts) checkNoQuota(text string) error {
	policies, err := a.state.Policies()
	if err != nil {
		return err
	}

	if slices.ContainsFunc(policies, func(p fsm.PolicyUse) bool { return p.Pattern == text && p.Quota > 0 }) {
		return conflict("%s already has a quota; remove it with `pier policy unset '%[1]s' quota`", text)
	}
	return nil
}

// AddNamespace creates a namespace by granting it to its first owner, and then sets its quota. It calls granted as
// soon as the grant is stored, because the namespace exists from then on even if setting the quota fails.
func (a *Accounts) AddNamespace(
	ctx context.Context, s Session, in client.NamespaceRequest, granted func(client.Grant),
) error {
	name, err := pattern.ParseNamespace(in.Name)
	if err != nil {
		return model.Blame("name", invalid(err))
	}

	quota, err := units.ParseQuota(cmp.Or(in.Quota, "unlimited"))
	if err != nil {
		return model.Blamef("quota", invalidf("quota %.40q: %v", in.Quota, err), "%v", err)
	}

	// The same owner is accepted, so that a request which failed before it set the quota can be repeated.
	owners, err := a.Owners()
	if err != nil {
		return err
	}
	if slices.ContainsFunc(owners[name], func(owner string) bool { return owner != in.Owner }) {
		return model.Blame("name", conflict("the namespace %s already exists; add an owner with `pier access grant`", name))
	}

	grant := client.Grant{Subject: in.Owner, Right: auth.Owner.String(), Pattern: string(name.Pattern())}
	if units.IsUnlimited(in.Quota) {
		if err := a.checkNoQuota(grant.Pattern); err != nil {
			return err
		}
	}

	if err := a.AddGrant(ctx, s, grant); err != nil {
		return err
	}
	granted(grant)

	if quota > 0 {
		policy := fsm.Policy{Pattern: grant.Pattern, Quota: quota}
		_, err = s.Propose(ctx, fsm.EditPolicy{Put: fsm.PutPolicy{Policy: policy}})
	}
	return err
}

var errNoNamespace = refuse(images.NotFound, "no such namespace; `pier namespace ls` lists them")

// planRemoval returns the entries to remove with a namespace, or errNoNamespace if there are none. The namespace needs
// no owner, so that an interrupted removal can be finished.
func (a *Accounts) planRemoval(ctx context.Context, s Session, name pattern.Namespace) ([]namespaceEntry, error) {
	if err := s.Wait(ctx, propose.Latest); err != nil {
		return nil, err
	}

	repos, deleted, reposErr := a.firstRepositories(name)
	entries, entriesErr := a.entriesOf(name)

	switch err := errors.Join(reposErr, entriesErr); {
	case err != nil:
		return nil, err
	case len(repos) > 0:
		return nil, conflict("the namespace %s still has repositories, such as %s; "+
			"move them with `pier repo mv`, or delete them with `pier repo rm`", name, repos[0])
	case len(deleted) > 0:
		return nil, conflict("the next owner of %s could restore its deleted repositories; "+
			"remove each of them for good, as in `pier trash empty %s`", name, deleted[0].Repo)
	case len(entries) == 0:
		return nil, errNoNamespace
	}
	return entries, nil
}

// PreviewNamespaceRemoval describes the entries that RemoveNamespace would remove.
func (a *Accounts) PreviewNamespaceRemoval(ctx context.Context, s Session, in client.NameRequest) ([]string, error) {
	name, err := pattern.ParseNamespace(in.Name)
	if err != nil {
		return nil, invalid(err)
	}

	entries, err := a.planRemoval(ctx, s, name)
	return convertAll(entries, func(entry namespaceEntry) string { return entry.description }), err
}

// RemoveNamespace works in passes until nothing is left, because owners can make changes until their grants are gone.
func (a *Accounts) RemoveNamespace(ctx context.Context, s Session, in client.NameRequest) error {
	name, err := pattern.ParseNamespace(in.Name)
	if err != nil {
		return invalid(err)
	}

	for pass := 0; ; pass++ {
		entries, err := a.planRemoval(ctx, s, name)
		if pass > 0 && errors.Is(err, errNoNamespace) {
			return a.reset(ctx, s, name)
		}
		if err != nil {
			return err
		}

		for _, entry := range entries {
			if _, err := s.Propose(ctx, entry.removal); err != nil && !errors.Is(err, fsm.ErrGrantUnknown) {
				s.Warn("the namespace may be only partly removed; run the command again")
				return err
			}
		}
	}
}

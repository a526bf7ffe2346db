package admin

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"

	"pier/api/access"
	"pier/api/apierr"
	"pier/api/auth"
	"pier/api/client"
	"pier/fsm"
	"pier/images/propose"
	"pier/internal/oci"
	"pier/internal/pattern"
	"pier/internal/units"
)

// namespaces lists, adds and removes namespaces. They have no records: a grant of the owner permission creates one.
type namespaces struct{ grants }

func (ns namespaces) routes() []route {
	return []route{
		callRoute(client.ListNamespaces, latest(ns.list)),
		callRoute(client.AddNamespace, enforced(ns.accessGuard, ns.add)),
		callRoute(client.PreviewNamespaceRemoval, ns.previewRemoval),
		callRoute(client.RemoveNamespace, ns.remove),
	}
}

// owners maps each namespace to the subjects that own it.
func (ns namespaces) owners() (map[pattern.Namespace][]string, error) {
	snapshot, err := ns.access.Snapshot()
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

func (ns namespaces) list(ctx context.Context, s *access.Session, _ client.None) ([]client.Namespace, error) {
	owners, ownersErr := ns.owners()
	allPolicies, policiesErr := ns.state.Policies()
	if err := errors.Join(ownersErr, policiesErr); err != nil {
		return nil, err
	}

	list := []client.Namespace{}
	for _, name := range slices.Sorted(maps.Keys(owners)) {
		if !s.Owns(name) {
			continue
		}

		whole := string(name.Pattern())
		repos, err := managedRepositories(ctx, s, whole, math.MaxInt)
		if err != nil {
			return nil, err
		}

		entry := client.Namespace{Name: string(name), Owners: owners[name], Repositories: len(repos)}
		for _, policy := range allPolicies {
			isLowest := policy.Quota > 0 && (entry.Quota == 0 || policy.Quota < entry.Quota)
			if policy.Pattern == whole && isLowest {
				entry.Quota = policy.Quota
				entry.Used = policy.Used
			}
		}
		list = append(list, entry)
	}
	return list, nil
}

func (ns namespaces) add(ctx context.Context, s *access.Session, in client.NamespaceRequest) (client.None, error) {
	name, err := pattern.ParseNamespace(in.Name)
	if err != nil {
		return client.None{}, invalid(err)
	}

	quota, err := units.ParseSize(in.Quota)
	if in.Quota != "" && (err != nil || quota == 0) {
		return client.None{}, invalid(fmt.Errorf("quota %.40q: want a size above zero, such as 500GiB", in.Quota))
	}

	// The same owner is accepted, so that a request which failed before it set the quota can be repeated.
	owners, err := ns.owners()
	if err != nil {
		return client.None{}, err
	}
	if slices.ContainsFunc(owners[name], func(owner string) bool { return owner != in.Owner }) {
		return client.None{}, Conflict("the namespace %s already exists; add an owner with `pier access grant`", name)
	}

	grant := client.Grant{Subject: in.Owner, Right: auth.Owner.String(), Pattern: string(name.Pattern())}
	if err := ns.store(ctx, s, grant); err != nil {
		return client.None{}, err
	}
	grantChecker(ns.grants).warnOfNewNamespace(ctx, s, grant)

	if in.Quota != "" {
		policy := fsm.Policy{Pattern: grant.Pattern, Quota: quota}
		_, err = s.Propose(ctx, fsm.EditPolicy{Put: fsm.PutPolicy{Policy: policy}})
	}
	return client.None{}, err
}

var errNoNamespace error = apierr.New(404, apierr.NameUnknown, "no such namespace; `pier namespace ls` lists them")

// planRemoval returns the entries to remove with a namespace, or errNoNamespace if there are none. The namespace needs
// no owner, so that an interrupted removal can be finished.
func (ns namespaces) planRemoval(ctx context.Context, s *access.Session, text string) ([]namespaceEntry, error) {
	name, err := pattern.ParseNamespace(text)
	if err != nil {
		return nil, invalid(err)
	}

	if err := s.Wait(ctx, propose.Latest); err != nil {
		return nil, err
	}

	repos, _, reposErr := ns.state.Repositories(string(name)+"/", "", 1)
	deleted, _, trashErr := ns.state.DeletedRepositories(name.Pattern(), "", 1, func(oci.Repo) bool { return true })
	entries, entriesErr := ns.entriesOf(name)

	switch err := errors.Join(reposErr, trashErr, entriesErr); {
	case err != nil:
		return nil, err
	case len(repos) > 0:
		return nil, Conflict("the namespace %s still has repositories, such as %s; "+
			"move them with `pier repo mv`, or delete them with `pier repo rm`", name, repos[0])
	case len(deleted) > 0:
		return nil, Conflict("the next owner of %s could restore its deleted repositories; "+
			"remove each of them for good, as in `pier trash empty %s`", name, deleted[0].Repo)
	case len(entries) == 0:
		return nil, errNoNamespace
	}
	return entries, nil
}

func (ns namespaces) previewRemoval(ctx context.Context, s *access.Session, in client.NameRequest) ([]string, error) {
	entries, err := ns.planRemoval(ctx, s, in.Name)
	return convertAll(entries, func(entry namespaceEntry) string { return entry.description }), err
}

// remove works in passes until nothing is left, because owners can make changes until their grants are gone.
func (ns namespaces) remove(ctx context.Context, s *access.Session, in client.NameRequest) (client.None, error) {
	for pass := 0; ; pass++ {
		entries, err := ns.planRemoval(ctx, s, in.Name)
		if pass > 0 && errors.Is(err, errNoNamespace) {
			return client.None{}, nil
		}
		if err != nil {
			return client.None{}, err
		}

		for _, entry := range entries {
			if _, err := s.Propose(ctx, entry.removal); err != nil && !errors.Is(err, fsm.ErrGrantUnknown) {
				s.Request.Warn("the namespace may be only partly removed; run the command again")
				return client.None{}, err
			}
		}
	}
}

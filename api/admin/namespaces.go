package admin

import (
	"context"
	"errors"
	"maps"
	"math"
	"slices"

	"pier/api/access/accounts"
	"pier/api/access/httpguard"
	"pier/api/client"
	"pier/fsm"
	"pier/images"
	"pier/images/propose"
	"pier/images/webhook"
	"pier/internal/pattern"
)

// namespaces lists, adds and removes namespaces. They have no records: a grant of the owner permission creates one.
type namespaces struct {
	accessGuard
	webhooks *webhook.Webhooks
	signers  *images.Signers
}

func (ns namespaces) routes() []route {
	return []route{
		callRoute(client.ListNamespaces, latest(ns.list)),
		callRoute(client.AddNamespace, enforced(ns.accessGuard, ns.add)),
		callRoute(client.PreviewNamespaceRemoval, withResult(ns.accounts.PreviewNamespaceRemoval)),
		callRoute(client.RemoveNamespace, action(ns.accounts.RemoveNamespace)),
	}
}

func (ns namespaces) list(ctx context.Context, s *httpguard.Session, _ client.None) ([]client.Namespace, error) {
	owners, ownersErr := ns.accounts.Owners()
	allPolicies, policiesErr := ns.state.Policies()
	snapshot, accessErr := ns.access.Snapshot()
	if err := errors.Join(ownersErr, policiesErr, accessErr); err != nil {
		return nil, err
	}

	// A namespace that has lost its owners stays in the list for as long as its robots and rules work.
	names, err := ns.inUse(snapshot.Stored)
	if err != nil {
		return nil, err
	}
	for name := range owners {
		names[name] = true
	}

	activeOwners := accounts.ActiveOwners(s, snapshot)
	list := []client.Namespace{}
	for _, name := range slices.Sorted(maps.Keys(names)) {
		if !s.Owns(name) {
			continue
		}

		whole := string(name.Pattern())
		repos, err := managedRepositories(ctx, s, whole, math.MaxInt)
		if err != nil {
			return nil, err
		}

		entry := client.Namespace{
			Name:         string(name),
			Owners:       append([]string{}, owners[name]...),
			ActiveOwners: activeOwners[name],
			Repositories: len(repos),
		}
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

// inUse returns the namespaces that have robots, webhooks, signers or policies. If a part of the state can't be read,
// it returns those that it has found along with the error.
func (ns namespaces) inUse(stored fsm.Access) (map[pattern.Namespace]bool, error) {
	used := map[pattern.Namespace]bool{}
	for _, namespace := range stored.RobotNamespaces {
		used[pattern.Namespace(namespace)] = true
	}

	hooks, hooksErr := ns.webhooks.Status()
	for _, hook := range hooks {
		used[hook.Namespace] = true
	}

	allSigners, signersErr := ns.signers.List()
	for _, signer := range allSigners {
		used[signer.Namespace()] = true
	}

	allPolicies, policiesErr := ns.state.Policies()
	for _, policy := range allPolicies {
		used[policy.Namespace] = true
	}

	delete(used, "")
	return used, errors.Join(hooksErr, signersErr, policiesErr)
}

func (ns namespaces) add(ctx context.Context, s *httpguard.Session, in client.NamespaceRequest) (client.None, error) {
	warn := func(owner client.Grant) {
		ns.adviseOnExistingImages(ctx, s, owner)
		grantChecker{ns.accessGuard}.warnOfNewNamespace(ctx, s, owner)
	}
	return client.None{}, ns.accounts.AddNamespace(ctx, s, in, warn)
}

// adviseOnExistingImages says which repositories a new namespace has handed to its owner.
func (ns namespaces) adviseOnExistingImages(ctx context.Context, s *httpguard.Session, owner client.Grant) {
	// The namespace exists even if these lookups fail.
	repos, _ := managedRepositories(ctx, s, owner.Pattern, math.MaxInt)
	deleted, _, _ := ns.state.DeletedRepositories(pattern.Pattern(owner.Pattern), "", pageSize, s.MayPull)
	for _, entry := range deleted {
		repos = append(repos, string(entry.Repo)+" (in the trash)")
	}

	if len(repos) > 0 {
		readers := client.NewReaders{Subjects: []string{owner.Subject}}
		s.Advise([]string{readers.Describe(repos...)}, "")
	}
}

// offboarding wraps a handler that can end someone's ownership. It compares the owners before and after the change, and
// tells the caller how each former owner could still get in.
func offboarding[In, Out any](guard accessGuard, handle handler[In, Out]) handler[In, Out] {
	return func(ctx context.Context, s *httpguard.Session, in In) (response Out, err error) {
		before, err := s.Snapshot(ctx, propose.Latest)
		if err != nil {
			return response, err
		}

		response, err = handle(ctx, s, in)
		if err != nil {
			return response, err
		}

		// The change is stored, so the call succeeds even if the caller has just given up their own access.
		_ = s.Wait(ctx, propose.LatestOrStale)
		if after, err := guard.access.Snapshot(); err == nil {
			guard.accounts.AdviseOnFormerOwners(s, before, after)
		}
		return response, nil
	}
}

package accounts

import (
	"context"
	"errors"
	"slices"

	"pier/api/access/auth"
	"pier/fsm"
	"pier/images/propose"
	"pier/internal/oci"
	"pier/internal/pattern"
)

// resetNewNamespaces keeps the owners that an administrator is about to name from seeing an earlier team's records. A
// team can vanish without `pier namespace rm`, if its repositories and its accounts are removed one by one.
//
// Whoever takes over repositories also gets their records. So does someone whom the owner of a surrounding namespace
// names, because that owner could show them the records anyway.
func (a *Accounts) resetNewNamespaces(ctx context.Context, s Session, grants ...fsm.Grant) error {
	for _, grant := range grants {
		namespace, isOwnership := auth.OwnedNamespace(grant.Right, grant.Pattern)
		if !isOwnership || !s.IsAdmin() {
			continue
		}

		snapshot, err := s.Snapshot(ctx, propose.Latest)
		if err != nil {
			return err
		}

		repos, deleted, err := a.firstRepositories(namespace)
		if err != nil {
			return err
		}
		if snapshot.Permissions.IsNamespace(namespace) || len(repos)+len(deleted) > 0 {
			continue
		}

		if err := a.reset(ctx, s, namespace); err != nil {
			return err
		}
	}
	return nil
}

// firstRepositories returns at most one repository of a namespace, and at most one that is in the trash.
func (a *Accounts) firstRepositories(namespace pattern.Namespace) ([]oci.Repo, []fsm.Deleted, error) {
	repos, _, reposErr := a.state.Repositories(string(namespace)+"/", "", 1)
	deleted, _, trashErr := a.state.DeletedRepositories(namespace.Pattern(), "", 1, func(oci.Repo) bool { return true })
	return repos, deleted, errors.Join(reposErr, trashErr)
}

// reset hides the records that a namespace has so far from its later owners.
func (a *Accounts) reset(ctx context.Context, s Session, namespace pattern.Namespace) error {
	reset, err := a.state.NewNamespaceReset(namespace, a.now())
	if err != nil {
		return err
	}

	reset.Continuing, err = a.OwnedNamespaces(namespace.Overlaps)
	if err != nil {
		return err
	}

	// The request's audit record belongs to its actual change, which may still be refused.
	_, err = s.Propose(propose.WithAuditTrail(ctx, nil), reset.Command())
	return err
}

// OwnedNamespaces returns the sorted namespaces that have an owner, and for which isSelected is true.
func (a *Accounts) OwnedNamespaces(isSelected func(pattern.Namespace) bool) ([]pattern.Namespace, error) {
	owners, err := a.Owners()

	var selected []pattern.Namespace
	for namespace := range owners {
		if isSelected(namespace) {
			selected = append(selected, namespace)
		}
	}

	slices.Sort(selected)
	return selected, err
}

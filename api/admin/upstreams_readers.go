package admin

import (
	"context"
	"slices"

	"pier/api/access/accounts"
	"pier/api/access/auth"
	"pier/api/access/httpguard"
	"pier/api/client"
	"pier/images/mirror"
	"pier/images/propose"
	"pier/internal/pattern"
)

// previewReaders says who gains access to the private images of upstreams. Those images can be pulled although no
// repository has them yet, so the comparison of repositories in httpguard.Session.NewReaders would miss them.
func (us upstreams) previewReaders(
	ctx context.Context, s *httpguard.Session, in client.UpstreamReadersRequest,
) ([]client.UpstreamReaders, error) {
	snapshot, err := s.Snapshot(ctx, propose.LatestOrStale)
	if err != nil {
		return nil, err
	}

	before := us.mirror.Upstreams()
	after, err := upstreamsAfter(before, in.Steps)
	if err != nil {
		return nil, err
	}

	allGrants := grantsAfter(snapshot, in)

	gains := []client.UpstreamReaders{}
	for _, u := range after {
		if !us.mirror.MayServePrivate(u) {
			continue
		}

		grants := allGrants
		if old, exists := before.Named(u.Name); exists && !us.mirror.ServesMorePrivate(u, old) {
			grants = in.Grant
		}

		listed := u.ListedNamespaces()
		readsNothing := func(grant client.Grant) bool {
			return !slices.ContainsFunc(listed, func(prefix pattern.Namespace) bool { return readsWithin(grant, prefix) })
		}
		if grants = slices.DeleteFunc(slices.Clone(grants), readsNothing); len(grants) > 0 {
			gains = append(gains, client.UpstreamReaders{Name: u.Name, Grants: grants})
		}
	}
	return gains, nil
}

// upstreamsAfter returns the upstreams that a series of changes leaves, without their passwords.
func upstreamsAfter(all mirror.Upstreams, steps []client.UpstreamStep) (mirror.Upstreams, error) {
	for _, step := range steps {
		u := mirror.NewUpstream(step.Name)
		if step.Remove {
			all = all.Without(u.Name)
			continue
		}

		if stored, exists := all.Named(u.Name); exists {
			u = stored
			u.Password = ""
		}

		changed, err := u.WithSettings(step.Name, step.Settings, "")
		if err != nil {
			return nil, err
		}
		all = all.With(changed)
	}
	return all, nil
}

// grantsAfter returns the grants that are in force once the changes in a request have been made.
func grantsAfter(snapshot *httpguard.Snapshot, in client.UpstreamReadersRequest) []client.Grant {
	isRevoked := make(map[client.Grant]bool)
	for _, grant := range in.Revoke {
		isRevoked[grant] = true
	}

	grants := slices.Clone(in.Grant)
	for _, stored := range snapshot.Stored.Grants {
		grant := accounts.DescribeGrant(stored)
		if !snapshot.IsSuspended(stored) && !isRevoked[grant] {
			grants = append(grants, grant)
		}
	}
	return grants
}

// readsWithin reports whether a grant, other than an administrator's, lets its subject read any name below a prefix.
func readsWithin(grant client.Grant, prefix pattern.Namespace) bool {
	right, err := auth.ParseRight(grant.Right)
	if err != nil {
		return false
	}

	isAdmin := right == auth.Admin && grant.Pattern == pattern.All
	overlaps := prefix == "" || len(prefix.Narrow(pattern.Pattern(grant.Pattern))) > 0
	return overlaps && right.Includes(auth.Pull) && !isAdmin
}

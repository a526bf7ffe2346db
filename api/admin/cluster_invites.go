package admin

import (
	"cmp"
	"context"
	"encoding/hex"
	"errors"
	"slices"
	"time"

	"pier/api/access/auth"
	"pier/api/access/httpguard"
	"pier/api/apierr"
	"pier/api/client"
	"pier/fsm"
	"pier/images/propose"
	"pier/internal/model"
)

// maxExternalInviteLifetime limits the lifetime of invites created by callers who were authenticated by an identity
// provider, a CI system or a client certificate. The cluster isn't told when such a caller loses access, so it can't
// revoke their invites.
const maxExternalInviteLifetime = 12 * time.Hour

// invites serves the calls that create, list and revoke the invites with which new nodes join the cluster.
type invites struct {
	state   *fsm.State
	cluster Cluster
	now     func() time.Time
}

func (v invites) routes() []route {
	return []route{
		callRoute(client.CreateInvite, v.create),
		callRoute(client.ListInvites, latest(v.list)),
		callRoute(client.RevokeInvite, v.revoke),
		callRoute(client.RotateSecret, v.rotateSecret),
	}
}

// create issues an invite. If necessary, it shortens the invite's lifetime so that the invite doesn't outlive the
// caller's credentials.
func (v invites) create(ctx context.Context, s *httpguard.Session, in client.InviteRequest) (client.Invite, error) {
	if s.IsOperator() {
		return v.cluster.Invite(ctx, in, model.Inviter{})
	}

	requested, err := in.Lifetime()
	if err != nil {
		return client.Invite{}, invalid(err)
	}
	requested = cmp.Or(requested, time.Hour)

	snapshot, err := s.Snapshot(ctx, propose.Latest)
	if err != nil {
		return client.Invite{}, err
	}

	caller := s.Caller()
	allowed := v.capLifetime(requested, caller, snapshot.Permissions)
	if allowed < requested {
		in.TTL = allowed.String()
		s.Warn("the invite lasts only " + in.TTL + ", since your own credentials may expire by then")
	}

	return v.cluster.Invite(ctx, in, model.Inviter{
		Name:               caller.Name,
		Generation:         caller.Generation,
		Groups:             caller.Groups,
		Provider:           caller.Provider,
		ProviderGeneration: caller.ProviderGeneration,
	})
}

// capLifetime limits the lifetime of an invite to the time for which the caller's credentials remain valid.
func (v invites) capLifetime(lifetime time.Duration, caller auth.Caller, perms *auth.Permissions) time.Duration {
	if caller.Provider != "" || caller.Certificate {
		lifetime = min(lifetime, maxExternalInviteLifetime)
	}

	// Every secret counts, because the caller may have logged in with one that is being rotated out.
	principal, _ := perms.Find(caller.Name)
	expiries := []time.Time{principal.Expires}
	for _, secret := range principal.Secrets {
		expiries = append(expiries, secret.Expires)
	}

	for _, expires := range expiries {
		remaining := expires.Sub(v.now())
		if remaining > 0 {
			rounded := max(remaining.Truncate(time.Second), time.Second)
			lifetime = min(lifetime, rounded)
		}
	}
	return lifetime
}

// inviteID returns a short identifier for an invite. The identifier is safe to display, because it can't be used to
// join.
func inviteID(invite fsm.Invite) string {
	return hex.EncodeToString(invite.Hash[:min(len(invite.Hash), 6)])
}

// list returns the invites that haven't expired, oldest first.
func (v invites) list(context.Context, *httpguard.Session, client.None) ([]client.OpenInvite, error) {
	all, err := v.state.Invites()
	if err != nil {
		return nil, err
	}

	open := []client.OpenInvite{}
	for _, invite := range all {
		expires := invite.Expires()
		if !v.now().Before(expires) {
			continue
		}

		open = append(open, client.OpenInvite{
			ID:      inviteID(invite),
			By:      cmp.Or(invite.By.Name, auth.Operator().Name),
			Created: fsm.FromMillis(int64(invite.Created)),
			Expires: expires,
		})
	}

	slices.SortStableFunc(open, func(a, b client.OpenInvite) int { return a.Created.Compare(b.Created) })
	return open, nil
}

func (v invites) revoke(ctx context.Context, s *httpguard.Session, in client.NameRequest) (client.None, error) {
	found, err := v.revokeMatching(ctx, s, func(invite fsm.Invite) bool { return inviteID(invite) == in.Name })
	if err != nil {
		return client.None{}, err
	}

	if !found {
		return client.None{}, apierr.New(404, apierr.NameUnknown,
			"no such invite; `pier cluster invite ls` lists the invites")
	}
	return client.None{}, nil
}

// revokeMatching revokes the matching invites by marking them as used. It reports whether any of them was still valid.
func (v invites) revokeMatching(
	ctx context.Context, s *httpguard.Session, matches func(fsm.Invite) bool,
) (bool, error) {
	if err := s.Wait(ctx, propose.Latest); err != nil {
		return false, err
	}

	all, err := v.state.Invites()
	if err != nil {
		return false, err
	}

	found := false
	for _, invite := range all {
		if !matches(invite) {
			continue
		}

		_, err := s.Propose(ctx, fsm.RedeemInvite{Hash: invite.Hash})
		if errors.Is(err, fsm.ErrInviteUnknown) || errors.Is(err, fsm.ErrInviteExpired) {
			continue
		}
		if err != nil {
			return found, err
		}
		found = true
	}
	return found, nil
}

// rotateSecret starts a rotation of the cluster secret. Existing invites don't work with the new secret, so
// rotateSecret also revokes them, to remove them from the list of open invites.
func (v invites) rotateSecret(
	ctx context.Context, s *httpguard.Session, in client.RotateSecretRequest,
) (client.SecretStatus, error) {
	status, err := v.cluster.RotateSecret(ctx, in)
	if err != nil {
		return status, err
	}

	// The rotation has already started, so the call succeeds even if this cleanup fails.
	_, _ = v.revokeMatching(ctx, s, func(fsm.Invite) bool { return true })
	return status, nil
}

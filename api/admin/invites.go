package admin

import (
	"cmp"
	"context"
	"encoding/hex"
	"errors"
	"slices"
	"time"

	"pier/api/access"
	"pier/api/apierr"
	"pier/api/auth"
	"pier/api/client"
	"pier/fsm"
	"pier/images"
	"pier/internal/model"
)

// maxExternalInviteLifetime limits an invite if the cluster doesn't learn when its maker loses the right: a provider, a
// CI system or a CA decides that.
const maxExternalInviteLifetime = 12 * time.Hour

// invites makes, lists and revokes the invites for new nodes.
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

// create shortens the invite, so that it doesn't outlive its maker's login.
func (v invites) create(ctx context.Context, s *access.Session, in client.InviteRequest) (client.Invite, error) {
	if s.IsOperator() {
		return v.cluster.Invite(ctx, in, model.Inviter{})
	}
	life, err := in.Lifetime()
	if err != nil {
		return client.Invite{}, invalid(err)
	}
	now, err := s.Snapshot(ctx, images.Latest)
	if err != nil {
		return client.Invite{}, err
	}
	c, life := s.Caller(), cmp.Or(life, time.Hour)
	longest := life
	if c.Provider != "" || c.Certificate {
		longest = min(longest, maxExternalInviteLifetime)
	}
	p, _ := now.Permissions.Find(c.Name)
	ends := []time.Time{p.Expires}
	for _, secret := range p.Secrets { // the caller may have used a secret that is being replaced
		ends = append(ends, secret.Expires)
	}
	for _, end := range ends {
		if left := end.Sub(v.now()); left > 0 {
			longest = min(longest, max(left.Truncate(time.Second), time.Second))
		}
	}
	if longest < life {
		in.TTL = longest.String()
		s.Request.Warn("the invite lasts only " + in.TTL + ", since your login may end by then")
	}
	return v.cluster.Invite(ctx, in, model.Inviter{
		Name: c.Name, Generation: c.Generation, Groups: c.Groups, Provider: c.Provider,
		ProviderGeneration: c.ProviderGeneration,
	})
}

// inviteID returns a name for an invite that doesn't help to use it.
func inviteID(i fsm.Invite) string { return hex.EncodeToString(i.Hash[:min(len(i.Hash), 6)]) }

func (v invites) list(context.Context, *access.Session, client.None) ([]client.OpenInvite, error) {
	all, err := v.state.Invites()
	out := []client.OpenInvite{}
	for _, i := range all {
		if expires := fsm.FromMillis(int64(i.Created + i.Lifetime)); v.now().Before(expires) {
			out = append(out, client.OpenInvite{
				ID: inviteID(i), By: cmp.Or(i.By.Name, auth.Operator().Name), Created: fsm.FromMillis(int64(i.Created)),
				Expires: expires,
			})
		}
	}
	slices.SortStableFunc(out, func(a, b client.OpenInvite) int { return a.Created.Compare(b.Created) })
	return out, err
}

func (v invites) revoke(ctx context.Context, s *access.Session, in client.NameRequest) (client.None, error) {
	found, err := v.end(ctx, s, func(i fsm.Invite) bool { return inviteID(i) == in.Name })
	if err == nil && !found {
		err = apierr.New(404, apierr.NameUnknown, "no such invite; `pier cluster invite ls` lists the invites")
	}
	return client.None{}, err
}

// end removes the invites that match, and reports whether one of them could still be used.
func (v invites) end(ctx context.Context, s *access.Session, matches func(fsm.Invite) bool) (found bool, err error) {
	if err := s.Wait(ctx, images.Latest); err != nil {
		return false, err
	}
	all, err := v.state.Invites()
	for _, i := range all {
		if !matches(i) {
			continue
		}
		_, err := s.Propose(ctx, fsm.RedeemInvite{Hash: i.Hash})
		if err != nil && !errors.Is(err, fsm.ErrInviteUnknown) && !errors.Is(err, fsm.ErrInviteExpired) {
			return found, err
		}
		found = found || err == nil
	}
	return found, err
}

// rotateSecret starts a rotation. That makes all invites useless, so it takes them off the list.
func (v invites) rotateSecret(
	ctx context.Context, s *access.Session, in client.RotateSecretRequest,
) (client.SecretStatus, error) {
	status, err := v.cluster.RotateSecret(ctx, in)
	if err == nil {
		_, _ = v.end(ctx, s, func(fsm.Invite) bool { return true }) // the rotation has started in any case
	}
	return status, err
}

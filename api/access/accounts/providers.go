package accounts

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"reflect"
	"slices"

	"pier/api/access/sso"
	"pier/api/client"
	"pier/fsm"
	"pier/images/propose"
	"pier/internal/cafile"
	"pier/internal/model"
)

// AddProvider adds or replaces an identity provider, and warns if that revokes the logins of its users.
func (a *Accounts) AddProvider(ctx context.Context, s Session, in client.ProviderRequest) error {
	settings, err := a.ProviderSettings(ctx, s, in)
	if err != nil {
		return err
	}
	in.Provider = settings

	effect, edit, err := a.planEdit(ctx, s, in.Provider)
	if err != nil {
		return err
	}

	if in.Replace && edit != nil {
		_, err = s.Propose(ctx, *edit)
	} else {
		err = putProvider(ctx, s, in.Provider, in.Replace)
	}
	if err != nil {
		return err
	}

	if hasUnusedPrefix(in.Provider) {
		s.Warn("the prefix for groups has no effect unless all groups are used")
	}

	if len(effect.Users) > 0 {
		s.Warn(fmt.Sprintf("%d of the users of %s must log in again, and make new personal tokens, because %s",
			len(effect.Users), in.Provider.Name, effect.Reason))
	}
	return nil
}

// hasUnusedPrefix reports whether a provider has a prefix for groups that it doesn't map. That isn't refused, because
// earlier versions have stored such settings.
func hasUnusedPrefix(p client.Provider) bool {
	if p.LDAP != nil {
		return p.LDAP.Groups.Prefix != "" && !p.LDAP.Groups.All
	}
	return p.OIDC.Prefix != "" && !p.OIDC.All
}

// ProviderSettings validates a request, and returns the settings that AddProvider would store, including the secret.
func (a *Accounts) ProviderSettings(
	ctx context.Context, s Session, in client.ProviderRequest,
) (client.Provider, error) {
	if in.KeepSecret {
		kept, err := a.withStoredSecret(ctx, s, in)
		if err != nil {
			return client.Provider{}, err
		}
		in.Provider = kept
	}

	if err := errors.Join(sso.Check(in.Provider), sso.CheckAdmission(in.Provider)); err != nil {
		return client.Provider{}, invalid(err)
	}
	if err := checkNewCA(sso.Provider{Provider: in.Provider}.CA()); err != nil {
		return client.Provider{}, err
	}
	return in.Provider, nil
}

// checkNewCA applies the rules that package sso can't, because its checks also run on the documents that are stored.
func checkNewCA(text string) error {
	if err := cafile.Check(text); err != nil {
		return model.Blame("ca", invalid(err))
	}
	return nil
}

// withStoredSecret returns the provider in a request, with the secret of the provider that it replaces.
func (a *Accounts) withStoredSecret(
	ctx context.Context, s Session, in client.ProviderRequest,
) (client.Provider, error) {
	hasSecret := !reflect.DeepEqual(in.Provider, in.Provider.Shown())
	if hasSecret || !in.Replace {
		return client.Provider{}, invalidf("--keep-secret needs --replace, and no new secret")
	}

	if err := s.Wait(ctx, propose.Latest); err != nil {
		return client.Provider{}, err
	}

	document, found, err := a.state.Document(fsm.KindProvider, in.Provider.Name)
	if err != nil {
		return client.Provider{}, err
	}
	if !found {
		return client.Provider{}, fsm.ErrDocumentUnknown
	}

	var old client.Provider
	if err := json.Unmarshal(document.Body, &old); err != nil {
		return client.Provider{}, err
	}

	kept, err := sso.KeepSecret(old, in.Provider)
	if err != nil {
		return client.Provider{}, invalid(err)
	}
	return kept, nil
}

// putProvider stores a provider's settings. If it replaces a provider, all logins through that provider are revoked.
func putProvider(ctx context.Context, s Session, settings client.Provider, replace bool) error {
	body, err := json.Marshal(settings)
	if err != nil {
		return err
	}

	document := fsm.Document{Kind: fsm.KindProvider, Name: settings.Name, Body: body}
	_, err = s.Propose(ctx, fsm.PutDocument{Document: document, Overwrite: replace})
	return err
}

// PlanProvider says whose logins AddProvider would revoke, without changing anything.
func (a *Accounts) PlanProvider(ctx context.Context, s Session, in client.Provider) (client.ProviderEffect, error) {
	effect, _, err := a.planEdit(ctx, s, in)
	return effect, err
}

// planEdit works out whose logins a provider's new settings revoke. It also returns the command that keeps the other
// logins, or nil if there are none to keep.
func (a *Accounts) planEdit(
	ctx context.Context, s Session, settings client.Provider,
) (effect client.ProviderEffect, edit *fsm.EditProvider, err error) {
	snapshot, err := s.Snapshot(ctx, propose.Latest)
	if err != nil {
		return effect, nil, err
	}

	i := slices.IndexFunc(snapshot.Providers, func(old sso.Provider) bool { return old.Name == settings.Name })
	if i < 0 {
		return effect, nil, nil
	}
	old := snapshot.Providers[i]

	edit = &fsm.EditProvider{Name: old.Name, Expected: old.Generation}
	effect.Reason, edit.OnlyGroups = sso.Revocation(old, sso.Provider{Provider: settings})
	effect.Everyone = effect.Reason != "" && len(edit.OnlyGroups) == 0

	for _, user := range snapshot.Stored.Principals {
		isRevoked := effect.Everyone || !edit.Spares(snapshot.Stored.LoginGroups[user.Name])
		if user.Provider == old.Name && isRevoked {
			effect.Users = append(effect.Users, user.Name)
			effect.RevokesTokens = effect.RevokesTokens || len(user.Tokens) > 0
		}
	}
	if effect.Everyone {
		return effect, nil, nil
	}

	edit.Body, err = json.Marshal(settings)
	return effect, edit, err
}

// RemoveUsersOf removes the users of an identity provider that is gone, so that another provider can reuse their names.
// Users who are disabled, have grants or belong to groups are kept.
func (a *Accounts) RemoveUsersOf(ctx context.Context, s Session, provider string) error {
	stored, err := a.state.Access()
	if err != nil {
		return err
	}

	for _, user := range stored.Principals {
		if user.Provider != provider {
			continue
		}

		hasGrants := slices.ContainsFunc(stored.Grants, func(g fsm.Grant) bool { return g.Subject == user.Name })
		if user.Disabled || len(user.Groups) > 0 || hasGrants {
			continue
		}

		_, err := s.Propose(ctx, fsm.DeletePrincipal{Name: user.Name})
		if err != nil && !errors.Is(err, fsm.ErrPrincipalUnknown) {
			return err
		}
	}
	return nil
}

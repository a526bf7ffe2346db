package accounts

import (
	"context"
	"errors"
	"fmt"
	"time"

	"pier/api/access/auth"
	"pier/api/client"
	"pier/fsm"
	"pier/images"
	"pier/images/propose"
	"pier/internal/model"
)

const (
	// Day is the unit in which the lifetimes of personal tokens are shown.
	Day = 24 * time.Hour
	// defaultTokenLifetime applies to personal tokens that are requested without a lifetime.
	defaultTokenLifetime = 90 * Day

	// shortTokensReason is for the users whose tokens can't outlast a session.
	shortTokensReason = "your tokens last at most 12 hours, because Pier has no refresh token with which to ask your " +
		"provider about you; log in again, or ask an administrator to allow the scope offline_access"
)

// AddToken creates a personal token for the caller, and returns it with its secret, of which only a hash is stored.
// It returns fsm.ErrPrincipalUnknown if the caller's account has no record.
func (a *Accounts) AddToken(ctx context.Context, s Session, in client.TokenRequest) (fsm.PersonalToken, string, error) {
	snapshot, err := s.Snapshot(ctx, propose.Latest)
	if err != nil {
		return fsm.PersonalToken{}, "", err
	}

	caller := s.Caller()
	limit := a.LongestToken(snapshot, caller)
	expires, expiryErr := tokenExpiry(in.TTL, a.now(), limit)
	if err := errors.Join(model.Blame("name", auth.CheckName(in.Name)), expiryErr); err != nil {
		return fsm.PersonalToken{}, "", invalid(err)
	}

	plaintext, secret := auth.NewSecret()
	token := fsm.PersonalToken{
		ID:           secret.ID,
		Name:         in.Name,
		Hash:         secret.Hash,
		ReadOnly:     in.ReadOnly,
		Groups:       snapshot.Permissions.ProviderGroups(caller),
		ExternalName: caller.ExternalName,
		Expires:      expires.UnixMilli(),
	}

	_, err = s.Propose(ctx, fsm.PutToken{User: caller.Name, Token: token})
	switch {
	case errors.Is(err, fsm.ErrDocumentExists):
		return fsm.PersonalToken{}, "", model.Blame("name", conflict(
			"you already have a token named %s; revoke it, or use another name", in.Name))
	case errors.Is(err, fsm.ErrCommandInvalid):
		return fsm.PersonalToken{}, "", conflict(
			"you have reached the limit of %d tokens; revoke one first", fsm.MaxTokens)
	case err != nil:
		return fsm.PersonalToken{}, "", err
	}

	if limit == auth.OpenIDSessionTTL {
		s.Warn(shortTokensReason)
	}
	return token, plaintext, nil
}

// LongestToken returns the longest lifetime that the caller may choose for a personal token.
func (a *Accounts) LongestToken(snapshot *Snapshot, caller auth.Caller) time.Duration {
	return snapshot.Permissions.LongestToken(caller, !a.state.AwaitsFinalization(fsm.RecordRenewal{}))
}

// tokenExpiry returns when a new token expires. limit is the longest lifetime that its owner may choose.
func tokenExpiry(ttl string, now time.Time, limit time.Duration) (time.Time, error) {
	if ttl == "" {
		return now.Add(min(defaultTokenLifetime, limit)), nil
	}

	expires, err := parseNewExpiry(ttl, now)
	if err != nil {
		return time.Time{}, err
	}

	switch {
	case !expires.IsZero() && expires.Sub(now) <= limit:
		return expires, nil
	case limit == auth.OpenIDSessionTTL:
		return time.Time{}, model.Blame("ttl", errors.New(shortTokensReason))
	default:
		return time.Time{}, model.Blamef("ttl", fmt.Errorf("expires %q: your tokens last at most %dd", ttl, limit/Day),
			"your tokens last at most %d days", limit/Day)
	}
}

// RevokeOwnToken revokes one of the caller's personal tokens.
func RevokeOwnToken(ctx context.Context, s Session, in client.NameRequest) error {
	return RevokeToken(ctx, s, client.UserTokenRequest{User: s.Caller().Name, Name: in.Name})
}

// RevokeToken revokes a personal token of any user.
func RevokeToken(ctx context.Context, s Session, in client.UserTokenRequest) error {
	_, err := s.Propose(ctx, fsm.DeleteToken(in))
	if errors.Is(err, fsm.ErrDocumentUnknown) {
		err = refuse(images.NotFound, "no such token; `pier auth token ls` lists the tokens")
	}
	return err
}

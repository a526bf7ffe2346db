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
)

// AddToken creates a personal token for the caller, and returns it with its secret, of which only a hash is stored.
// It returns fsm.ErrPrincipalUnknown if the caller's account has no record.
func (a *Accounts) AddToken(ctx context.Context, s Session, in client.TokenRequest) (fsm.PersonalToken, string, error) {
	snapshot, err := s.Snapshot(ctx, propose.Latest)
	if err != nil {
		return fsm.PersonalToken{}, "", err
	}

	caller := s.Caller()
	expires, expiryErr := tokenExpiry(in.TTL, a.now(), snapshot.Permissions.LongestToken(caller))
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

	return token, plaintext, nil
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

	if expires.IsZero() || expires.Sub(now) > limit {
		return time.Time{}, model.Blamef("ttl", fmt.Errorf("expires %q: your tokens last at most %dd", ttl, limit/Day),
			"your tokens last at most %d days", limit/Day)
	}
	return expires, nil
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

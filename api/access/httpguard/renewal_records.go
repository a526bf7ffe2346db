package httpguard

import (
	"cmp"
	"context"
	"encoding/json"
	"slices"
	"time"

	"pier/api/access/auth"
	"pier/fsm"
	"pier/internal/late"
)

const (
	// maxRenewalInterval leaves five minutes of the promised hour for the renewal itself.
	maxRenewalInterval = 55 * time.Minute
	// minRetryDelay outlasts one attempt, so that a new leader doesn't use a token that its predecessor is still using.
	minRetryDelay = time.Minute
	// MaxUnconfirmed is how long a user keeps access while the OpenID provider gives no answer.
	MaxUnconfirmed = 24 * time.Hour
)

// Renewal is the replicated record with which the leader keeps asking an OpenID provider about one user.
type Renewal struct {
	User     string       `json:"-"`
	Standing fsm.Standing `json:"-"`
	// generation is that of the stored document, or 0 if there is none.
	generation uint64

	// Provider and ProviderGeneration name the settings with which RefreshToken was last used.
	Provider           string `json:"provider"`
	ProviderGeneration uint64 `json:"provider_generation"`
	RefreshToken       string `json:"refresh_token,omitempty"`

	// SessionsEnd is when the user's newest session expires.
	SessionsEnd time.Time `json:"sessions_end"`
	// Confirmed is when the provider last vouched for the user.
	Confirmed time.Time `json:"confirmed"`
	// Due is when the next attempt may begin.
	Due time.Time `json:"due"`

	// FailingSince is the start of the first attempt since Confirmed, and Failure says why the last one has failed.
	FailingSince time.Time `json:"failing_since,omitzero"`
	Failure      string    `json:"failure,omitempty"`
	// UserRefused is true if the provider has refused the user, rather than Pier's client, since Confirmed.
	UserRefused bool `json:"user_refused,omitempty"`
}

// confirm notes that the provider has vouched for the user with an ID token that is valid until expires.
func (r *Renewal) confirm(now, expires time.Time) {
	r.Standing = fsm.StandingRenewed
	if r.RefreshToken == "" {
		r.Standing = fsm.StandingLapsing
	}

	r.Confirmed = now
	r.Due = now.Add(maxRenewalInterval)
	if !expires.IsZero() && expires.Before(r.Due) {
		r.Due = expires
	}

	r.FailingSince = time.Time{}
	r.Failure = ""
	r.UserRefused = false
}

// postpone notes that an attempt begins. The pause before the next one grows for as long as they fail.
func (r *Renewal) postpone(now time.Time) {
	r.FailingSince = cmp.Or(r.FailingSince, now)
	r.Due = now.Add(min(max(now.Sub(r.FailingSince)/4, minRetryDelay), maxRenewalInterval))
}

// isDue reports whether an attempt should begin. A time too far ahead comes from a wrong clock, and delays nothing.
func (r *Renewal) isDue(now time.Time) bool {
	return !now.Before(r.Due) || r.Due.Sub(now) > maxRenewalInterval+minRetryDelay
}

// hasLapsed reports whether the provider has been silent for too long. A record that hasn't failed yet gets its attempt
// first, because the whole cluster may have been stopped.
func (r *Renewal) hasLapsed(now time.Time) bool {
	return now.Sub(r.Confirmed) >= MaxUnconfirmed && (r.Failure != "" || r.RefreshToken == "")
}

// HasCredentials reports whether the user may have a session or a personal token that hasn't expired. The provider
// isn't asked about other users.
func (r *Renewal) HasCredentials(snap *Snapshot, now time.Time) bool {
	account, _ := snap.Permissions.Find(r.User)
	isValid := func(token auth.PersonalToken) bool { return now.Before(token.Expires) }
	return now.Before(r.SessionsEnd) || slices.ContainsFunc(account.Tokens, isValid)
}

// isObsolete reports whether the record can be deleted. A wrong clock must not end a suspension, or leave a personal
// token unchecked, so a token that seems to have expired keeps the record.
func (r *Renewal) isObsolete(snap *Snapshot, now time.Time) bool {
	account, _ := snap.Permissions.Find(r.User)
	return r.Standing != fsm.StandingSuspended && len(account.Tokens) == 0 && now.After(r.SessionsEnd)
}

// command returns the command that replaces the stored record with r.
func (r *Renewal) command() fsm.Command {
	body, _ := json.Marshal(r) // Encoding fails only for years that no clock shows.
	return fsm.RecordRenewal{User: r.User, Standing: r.Standing, Body: body, Expected: r.generation}
}

// read returns a user's record. If the user has a standing but no readable document, as after a restore, the record has
// no refresh token and no time of confirmation. read fails only if the state can't be read.
func (rs *Renewals) read(snap *Snapshot, user string) (Renewal, error) {
	doc, _, err := rs.control.state.Document(fsm.KindRenewal, user)

	var record Renewal
	if json.Unmarshal(doc.Body, &record) != nil {
		record = Renewal{}
	}

	record.User = user
	record.Standing = snap.Stored.Standing(user)
	record.generation = doc.Generation
	return record, err
}

// All returns the records of all users who have one, sorted by name. It fails only if the state can't be read.
func (rs *Renewals) All(snap *Snapshot) ([]Renewal, error) {
	var records []Renewal
	for _, user := range snap.Stored.Principals {
		if snap.Stored.Standing(user.Name) == "" {
			continue
		}

		record, err := rs.read(snap, user.Name)
		if err != nil {
			return nil, err
		}
		records = append(records, record)
	}
	return records, nil
}

// update applies change to the latest version of a user's record, and stores the result unless change returns false.
// It reports whether it has stored anything. change may be called several times.
func (rs *Renewals) update(ctx context.Context, user string, change func(*Snapshot, *Renewal) bool) (bool, error) {
	var isStored bool

	err := rs.control.bindings.propose(ctx, user, func(snap *Snapshot) (fsm.Command, error) {
		record, err := rs.read(snap, user)
		isStored = err == nil && change(snap, &record)
		if !isStored {
			return nil, err
		}
		return record.command(), nil
	})
	return isStored && err == nil, err
}

// begin records a user's login, which ends a suspension, and returns the user. refreshToken may be empty, and
// tokenExpires is the expiry of the ID token.
//
// Logins must work without a quorum. If the refresh token can't be stored, the session therefore ends when its first
// renewal would have been due at the latest. Only a suspended user then gets an error.
func (rs *Renewals) begin(
	ctx context.Context, user auth.Caller, refreshToken string, tokenExpires time.Time,
) (auth.Caller, error) {
	c := rs.control
	snap, err := c.Snapshot()
	if err != nil {
		return auth.Caller{}, err
	}

	hasNothingToRecord := refreshToken == "" && snap.Stored.Standing(user.Name) == ""
	if hasNothingToRecord || c.state.AwaitsFinalization(fsm.RecordRenewal{}) {
		return user, nil
	}

	// Some providers have revoked the previous refresh token by now, so the new one is needed even if the user has left.
	_, err = rs.update(late.Finish(ctx), user.Name, func(snap *Snapshot, record *Renewal) bool {
		isStillUsable := record.Standing == fsm.StandingRenewed && record.isForProvider(snap)
		if refreshToken != "" || !isStillUsable {
			record.RefreshToken = refreshToken
		}

		record.Provider = user.Provider
		record.ProviderGeneration = user.ProviderGeneration
		record.SessionsEnd = user.Until
		record.confirm(c.Now(), tokenExpires)
		return true
	})
	if err == nil {
		return user, nil
	}

	c.logger.Warn("can't store the refresh token of a login", "user", user.Name, "err", err)
	if snap.Permissions.CheckSuspension(user) != nil {
		return auth.Caller{}, err
	}

	user.Until = c.Now().Add(maxRenewalInterval)
	return user, nil
}

// isForProvider reports whether the refresh token belongs to the user's provider as it is configured now. An edit that
// changes the issuer or the client revokes all logins, so the token never reaches another server.
func (r *Renewal) isForProvider(snap *Snapshot) bool {
	account, _ := snap.Permissions.Find(r.User)
	login := auth.Caller{
		Name: r.User, Provider: r.Provider, ProviderGeneration: r.ProviderGeneration, ExternalID: account.ExternalID,
	}

	_, isValid := snap.Permissions.FromProvider(login, r.Confirmed)
	return isValid && account.ExternalID != ""
}

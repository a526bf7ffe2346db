package httpguard

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"pier/api/access/auth"
	"pier/api/access/sso"
	"pier/fsm"
	"pier/internal/model"
	"pier/internal/wait"
)

const (
	// renewalScanInterval is how often the leader looks for renewals that are due.
	renewalScanInterval = 5 * time.Second
	// concurrentRenewals is how many requests one provider gets at a time.
	concurrentRenewals = 8
)

// Renewals asks OpenID providers whether their users still exist, and suspends those who don't. DESIGN.md explains how
// a rotating refresh token survives a change of leader. It is safe for concurrent use.
type Renewals struct {
	control *Control
	// turn is filled during a round, so that Finish can wait for it.
	turn     chan struct{}
	stopping atomic.Bool
}

// Run renews logins while this node leads, until ctx ends. It always returns nil.
func (rs *Renewals) Run(ctx context.Context) error {
	for wait.Sleep(ctx, renewalScanInterval) == nil {
		if !rs.control.log.Leading() {
			continue
		}

		if err := rs.RenewDue(ctx); err != nil && ctx.Err() == nil {
			rs.control.logger.Warn("can't renew the logins of OpenID users", "err", err)
		}
	}
	return nil
}

// Finish lets no further renewal begin, and waits until the running ones have stored their tokens, or until ctx ends.
// Call it while a stopping node can still reach its cluster.
func (rs *Renewals) Finish(ctx context.Context) {
	rs.stopping.Store(true)

	select {
	case rs.turn <- struct{}{}:
		<-rs.turn
	case <-ctx.Done():
	}
}

// RenewDue makes one round through the records. It fails if the state can't be read or changed. A provider's failures
// go into the records instead.
func (rs *Renewals) RenewDue(ctx context.Context) error {
	rs.turn <- struct{}{}
	defer func() { <-rs.turn }()

	snap, err := rs.control.Snapshot()
	if err != nil {
		return err
	}

	records, err := rs.All(snap)
	if err != nil {
		return err
	}
	slices.SortFunc(records, func(a, b Renewal) int { return a.Due.Compare(b.Due) })

	var settling errgroup.Group
	settling.SetLimit(concurrentRenewals)

	due := make(map[string][]string)
	for _, record := range records {
		if rs.settle(snap, &record) {
			settling.Go(func() error {
				_, err := rs.update(ctx, record.User, rs.settle)
				return err
			})
		}
		if rs.needsAttempt(snap, &record) {
			due[record.Provider] = append(due[record.Provider], record.User)
		}
	}
	settleErr := settling.Wait()

	var providers errgroup.Group
	for _, users := range due {
		providers.Go(func() error { return rs.renewAll(ctx, users) })
	}
	return cmp.Or(providers.Wait(), settleErr)
}

// settle makes the changes to a record that need no request to the provider, and reports whether there were any.
func (rs *Renewals) settle(snap *Snapshot, record *Renewal) bool {
	now := rs.control.Now()
	account, _ := snap.Permissions.Active(record.User, now)

	switch {
	case record.Standing == "":
		return false

	// A restore has removed the document. The user gets as long to log in again as during an outage.
	case record.Confirmed.IsZero():
		record.Provider = account.Provider
		record.ProviderGeneration = account.ProviderGeneration
		record.SessionsEnd = now.Add(auth.OpenIDSessionTTL)
		record.Confirmed = now
		record.UserRefused = record.Standing == fsm.StandingSuspended
		if !record.UserRefused {
			record.Standing = fsm.StandingLapsing
		}

	case !record.isForProvider(snap), record.isObsolete(snap, now):
		record.Standing = ""

	case record.Standing != fsm.StandingSuspended && record.hasLapsed(now):
		record.Standing = fsm.StandingSuspended

	default:
		return false
	}
	return true
}

// needsAttempt reports whether the provider should be asked about a user now. After a failure, an edit of the provider
// is tried at once, because it may have corrected the client secret.
func (rs *Renewals) needsAttempt(snap *Snapshot, record *Renewal) bool {
	if record.Standing == "" || record.RefreshToken == "" || !record.isForProvider(snap) {
		return false
	}

	provider, err := openIDProvider(snap, record.Provider)
	if err != nil {
		return false
	}

	now := rs.control.Now()
	mayBeRepaired := record.Failure != "" && record.ProviderGeneration != provider.Generation
	return (record.isDue(now) || mayBeRepaired) && record.HasCredentials(snap, now)
}

// renewAll renews the users of one provider. If the provider gives no answer, the remaining users wait for the next
// round, so an outage causes only a few requests and log entries.
func (rs *Renewals) renewAll(ctx context.Context, users []string) error {
	var renewals errgroup.Group
	renewals.SetLimit(concurrentRenewals)

	var hasFailed atomic.Bool
	for _, user := range users {
		renewals.Go(func() error {
			if hasFailed.Load() || rs.stopping.Load() || ctx.Err() != nil {
				return nil
			}

			wasReached, err := rs.renew(ctx, user)
			if !wasReached {
				hasFailed.Store(true)
			}
			return err
		})
	}
	return renewals.Wait()
}

// renew asks the provider about one user, and stores the answer. It reports whether it is worth going on with others.
func (rs *Renewals) renew(ctx context.Context, user string) (wasReached bool, err error) {
	var before *Snapshot
	var provider sso.Provider
	var usedToken string

	// Postponing the next attempt claims the token, and proves that this node can store its successor.
	isClaimed, err := rs.update(ctx, user, func(snap *Snapshot, record *Renewal) bool {
		if !rs.needsAttempt(snap, record) {
			return false
		}

		before = snap
		provider, _ = openIDProvider(snap, record.Provider)
		usedToken = record.RefreshToken

		record.ProviderGeneration = provider.Generation
		record.postpone(rs.control.Now())
		return true
	})
	if !isClaimed {
		return err == nil, err
	}

	answer := rs.ask(ctx, before, provider, user, usedToken)
	if ctx.Err() != nil {
		return false, ctx.Err()
	}

	_, isUnreachable := errors.AsType[*sso.UnreachableError](answer.err)
	return !isUnreachable, rs.store(ctx, user, usedToken, answer)
}

// renewalAnswer is the result of asking a provider about a user.
type renewalAnswer struct {
	// refreshToken is the token for the next attempt, if the provider has sent one.
	refreshToken string
	// expires is the expiry of the new ID token.
	expires time.Time
	err     error
}

// errOtherUser means that the provider answers for a refresh token with a different account.
var errOtherUser = errors.New("the provider has renewed the login for another user")

// ask makes the requests to the provider, and records the user's groups as a login does.
func (rs *Renewals) ask(ctx context.Context, snap *Snapshot, p sso.Provider, user, token string) renewalAnswer {
	c := rs.control

	tokens, claims, err := c.issuers.Refresh(ctx, p, token)
	answer := renewalAnswer{refreshToken: tokens.Refresh, expires: claims.Expires, err: err}
	if err != nil {
		return answer
	}

	if account, _ := snap.Permissions.Find(user); claims.ExternalID() != account.ExternalID {
		answer.err = errOtherUser
		return answer
	}

	// Unlike at a login, missing groups revoke nothing for good, because a renewed ID token may have fewer claims.
	claims, _, answer.err = c.completeClaims(ctx, p, claims, tokens.Access)
	if answer.err == nil {
		_, answer.err = c.userFromClaims(ctx, snap, p, claims)
	}
	return answer
}

// store records an answer, unless a login has replaced the token meanwhile. Only this node knows a rotated token, so
// store keeps trying while the cluster is unavailable, and even if this node no longer leads.
func (rs *Renewals) store(ctx context.Context, user, usedToken string, answer renewalAnswer) error {
	var before, after fsm.Standing
	var err error

	_ = wait.Retry(ctx, time.Second, func() bool {
		_, err = rs.update(ctx, user, func(_ *Snapshot, record *Renewal) bool {
			if record.RefreshToken != usedToken {
				return false
			}

			before = record.Standing
			record.apply(answer, rs.control.Now())
			after = record.Standing
			return true
		})
		return !errors.Is(err, model.ErrUnavailable) && !errors.Is(err, fsm.ErrAccessChanged)
	})

	switch {
	case err != nil || before == after:
	case after == fsm.StandingSuspended:
		rs.control.logger.Info("suspended a user whom the provider refuses", "user", user, "err", answer.err)
	default:
		rs.control.logger.Info("the provider confirms a suspended user again", "user", user)
	}
	return err
}

// apply changes a record according to the provider's answer.
func (r *Renewal) apply(answer renewalAnswer, now time.Time) {
	r.RefreshToken = cmp.Or(answer.refreshToken, r.RefreshToken)
	if answer.err == nil {
		r.confirm(now, answer.expires)
		return
	}

	r.Failure = answer.err.Error()

	refused, isOAuthError := errors.AsType[*sso.RefusedError](answer.err)
	_, isExcluded := errors.AsType[*sso.ExcludedError](answer.err)
	if isOAuthError || isExcluded || errors.Is(answer.err, errOtherUser) {
		r.Standing = fsm.StandingSuspended
		r.UserRefused = !isOAuthError || refused.Code != codeInvalidClient
	}
}

package remote

import (
	"cmp"
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"time"
)

// suspiciousStreak is how many repositories have to fail in a row before Pier suspects the whole registry, although
// /v2/ still works.
const suspiciousStreak = 3

// extent says how much of a registry is failing.
type extent int

const (
	oneRepository extent = iota
	// probablyAll means that nothing is known to work, but the failing requests aren't known to have ever worked either.
	// Pier reports an outage, and still tries other repositories.
	probablyAll
	allRepositories
)

// newError describes a failed request, without recording it.
func (c *Client) newError(err error, trace *trace) *Error {
	failure := &Error{
		Upstream:   string(c.cfg.Name),
		Status:     statusOf(err),
		Reason:     Describe(err),
		RetryAfter: cmp.Or(trace.retryAfter, DefaultBackoff),
	}

	// Operators need the name of a token service or storage server in order to allow it in their firewall.
	if trace.host != "" && trace.host != c.base.Host {
		failure.Reason += " (at " + printable(trace.host) + ")"
	}

	// A command ends after the refusal, so only a node has to explain its pause.
	if trace.refusal != nil && !c.cfg.OwnAccount {
		failure.remark = "; " + trace.refusal.Explain()
		failure.Reason += failure.remark
	}

	if _, isUntrusted := errors.AsType[x509.UnknownAuthorityError](err); isUntrusted {
		failure.Reason += "; if the registry has a private or new CA, give its certificate with --ca"
	}

	_, noResponse := errors.AsType[*url.Error](err)
	_, helperFailed := errors.AsType[helperError](err)
	failure.Outage = noResponse || helperFailed || failure.IsRateLimit() || failure.Status/100 == 5
	return failure
}

// classify records the result of a request in the Health, and converts its error to ErrNotFound or an *Error.
func (c *Client) classify(ctx context.Context, s scope, err error) error {
	if err == nil {
		c.health.recordSuccess(s)
		return nil
	}
	if ctx.Err() != nil {
		return ctx.Err()
	}
	if c.isMissing(err) {
		c.health.recordResponse(s.kind)
		return ErrNotFound
	}

	trace := traceOf(ctx)
	failure := c.newError(err, trace)
	if c.cfg.OwnAccount && !trace.explanation.deniesContent {
		failure = failure.explained(trace.explanation.text)
	}
	if !failure.Outage && !isDenial(failure.Status) {
		return refusal(failure, trace, "")
	}

	if failure.IsRateLimit() && c.seesOnlyPublic() && s.kind == Manifests {
		c.limitedUntil.Store(time.Now().Add(failure.RetryAfter).Unix())
		return failure // A backoff would stop the account's requests too.
	}

	affected := c.findExtent(ctx, s, failure)
	if ctx.Err() != nil {
		return ctx.Err()
	}

	// Docker Hub responds with 401 for a repository that doesn't exist. One client's typo must not stop other pulls.
	if !failure.Outage && affected == oneRepository {
		return refusal(failure, trace, "the repository doesn't exist, or needs other credentials")
	}

	failure.Outage = true
	failure.WholeRegistry = affected != oneRepository
	if failure.WholeRegistry {
		c.health.recordOutage(failure)
	} else {
		c.health.recordResponse(s.kind)
	}

	if !IsBackground(ctx) || failure.IsRateLimit() {
		failure.RetryAfter = c.health.startBackoff(s, affected, *failure, trace.retryAfter)
	}
	return failure
}

// isMissing reports whether an error means that the registry has no such content for this client.
func (c *Client) isMissing(err error) bool {
	status := statusOf(err)
	return status == http.StatusNotFound || (c.seesOnlyPublic() && isDenial(status))
}

// refusal completes the error for a request that a working registry has refused. It adds the registry's objection to
// the content, or else the guess.
func refusal(failure *Error, trace *trace, guess string) *Error {
	if trace.explanation.deniesContent {
		failure.Denial = trace.explanation.text
	}
	return failure.explained(cmp.Or(failure.Denial, guess))
}

// findExtent determines whether a failure affects other repositories too. Clients choose the names that Pier asks for,
// so their failures only raise the suspicion. The proof comes from requests that Pier chooses: /v2/, and manifests that
// the registry has delivered before.
func (c *Client) findExtent(ctx context.Context, s scope, failure *Error) extent {
	if failure.IsRateLimit() && traceOf(ctx).limitUsedUp {
		return allRepositories
	}

	// A registry that misses a short timeout may just be slow.
	if failure.Status == 0 && traceOf(ctx).timeout < LongTimeout {
		return oneRepository
	}

	manyFail := failure.Outage && s.kind == Manifests && c.health.extendStreak(s.repo)

	pingCtx, ping := withTrace(ctx, c.cfg.Timeout)
	pingCtx, cancel := context.WithTimeout(pingCtx, totalTimeout)
	defer cancel()

	err := c.ping(pingCtx)
	if ping.unreachable && traceOf(ctx).unreachable {
		return allRepositories
	}

	known := c.health.knownManifests()
	pingFailsAlike := err != nil && statusOf(err) == failure.Status
	isSuspect := pingFailsAlike || (manyFail && len(known) > 0 && c.health.claimProbe())
	if !isSuspect || c.deliversAny(pingCtx, known, failure.Status) {
		return oneRepository
	}

	othersFail := slices.ContainsFunc(known, func(m knownManifest) bool { return m.repo != s.repo })
	if manyFail || othersFail || c.health.pingWorks.Load() {
		return allRepositories
	}
	return probablyAll
}

// deliversAny reports whether a request for one of the manifests ends with anything but the given failure status, which
// is 0 for no response. Concurrent calls share the requests, since those count against rate limits.
func (c *Client) deliversAny(ctx context.Context, known []knownManifest, status int) bool {
	delivers, _, _ := c.probes.Do(fmt.Sprint(status), func() (any, error) {
		return slices.ContainsFunc(known, func(m knownManifest) bool {
			err := c.tryManifest(ctx, m.repo, m.digest.String())
			return err == nil || statusOf(err) != status || ctx.Err() != nil
		}), nil
	})
	return delivers.(bool)
}

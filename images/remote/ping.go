package remote

import (
	"context"
	"net/http"
)

// probeRepository is the made-up repository that Ping asks for if /v2/ fails.
const probeRepository = "pier/connection-test"

// Ping checks that the registry responds and accepts the credentials, even during a backoff. If /v2/ fails, it checks
// whether a request for a manifest gets a registry's response. Success ends all backoffs. A failure is returned as an
// *Error and starts no backoff, because pulls may work anyway. The error can describe the account at the registry, so
// show it only to whoever manages the credentials.
func (c *Client) Ping(ctx context.Context) error {
	pingCtx, trace := withTrace(ctx, c.cfg.Timeout)

	if err := c.ping(pingCtx); err != nil && (trace.unreachable || !c.answersForManifests(ctx, statusOf(err))) {
		failure := c.newError(err, trace)
		failure.Outage = true
		failure.WholeRegistry = trace.unreachable
		c.health.recordOutage(failure)
		return failure.explained(trace.explanation.text)
	}

	c.health.ResetBackoff()
	c.health.recordSuccess(scope{kind: Manifests})
	return nil
}

// ping requests /v2/.
func (c *Client) ping(ctx context.Context) error {
	resp, err := c.request(ctx, http.MethodGet, "", http.Header{})
	if err == nil {
		discard(resp)
		c.health.pingWorks.Store(true)
		return nil
	}

	// Some registries refuse anonymous clients a token for /v2/, although they issue tokens for public repositories.
	if isDenial(statusOf(err)) && c.isAnonymous() && traceOf(ctx).tokenStatus != 0 {
		c.health.pingWorks.Store(true)
		return nil
	}
	return err
}

// answersForManifests reports whether the server responds to a request for an unknown manifest as a working registry
// does. pingStatus is the status with which /v2/ has failed.
func (c *Client) answersForManifests(ctx context.Context, pingStatus int) bool {
	ctx, trace := withTrace(ctx, c.cfg.Timeout)
	err := c.tryManifest(ctx, probeRepository, "latest")
	gotToken := trace.tokenStatus == http.StatusOK

	switch status := statusOf(err); {
	case status == http.StatusNotFound:
		// Any web server responds with 404 to both requests.
		return pingStatus != http.StatusNotFound || gotToken || trace.isJSON
	case isDenial(status) && c.isAnonymous():
		return trace.tokenStatus != 0
	case isDenial(status):
		return gotToken && pingStatus != http.StatusUnauthorized
	}
	return err == nil
}

// tryManifest requests a manifest with GET, without reading it or recording the result.
func (c *Client) tryManifest(ctx context.Context, repo, ref string) error {
	resp, err := c.requestManifest(ctx, http.MethodGet, repo, ref)
	if err == nil {
		discard(resp)
	}
	return err
}

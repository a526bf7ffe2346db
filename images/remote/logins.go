package remote

import (
	"context"
	"errors"
	"net/http"
	"strings"
	"time"

	"pier/internal/lockout"
)

const (
	// loginWait is how long a login waits for the result of another one.
	loginWait = 10 * time.Second
	// contentLoginWait replaces loginWait for a request for content with a password that is known to work, so that one
	// slow repository hardly delays the others. It is still long enough for Harbor, which delays a refusal by 1.5 seconds.
	contentLoginWait = 2 * time.Second
)

// loginRefusal means that a registry has refused the credentials themselves, and not only access to some content. It
// keeps the registry's explanation for the requests that aren't sent.
type loginRefusal struct{ explanation explanation }

func (loginRefusal) Error() string { return "the registry refuses the credentials" }

// loginProbe is in the context of a request whose only purpose is to find out whether the credentials work.
type loginProbe struct{ wasSent, isRefused bool }

type loginProbeKey struct{}

func loginProbeOf(ctx context.Context) *loginProbe {
	probe, _ := ctx.Value(loginProbeKey{}).(*loginProbe)
	return probe
}

// sendUnlessRefused sends a request. If it carries a secret that the registry has refused within lockout.OwnPause,
// sendUnlessRefused responds with 401 itself.
func (a *attempt) sendUnlessRefused(req *http.Request) (*http.Response, error) {
	c := a.client

	// An upload follows a request that the registry has accepted, and takes too long for other logins to wait for it.
	isUpload := req.Method == http.MethodPut && c.loginWorks.Load()

	secret := a.secretIn(req)
	if secret == "" || isUpload {
		return c.roundTrip(req)
	}

	if probe := loginProbeOf(req.Context()); probe != nil {
		resp, err := c.roundTrip(req)
		probe.wasSent = true
		probe.isRefused = err == nil && resp.StatusCode == http.StatusUnauthorized
		return resp, err
	}

	login := lockout.Login{Account: c.base.String(), Password: secret, Pause: lockout.OwnPause, Wait: loginWait}
	if !a.fetchingToken && c.loginWorks.Load() {
		login.Wait = contentLoginWait
	}

	var resp *http.Response
	err := c.cfg.Refusals.Try(req.Context(), login, func() (err error) {
		resp, err = a.sendLogin(req) //nolint:bodyclose // The caller gets the response.
		return err
	})

	refusal, isRefused := errors.AsType[*lockout.RefusedError](err)
	if !isRefused {
		return resp, err
	}

	if resp == nil {
		first, _ := errors.AsType[loginRefusal](refusal)
		resp = &http.Response{StatusCode: http.StatusUnauthorized, Body: http.NoBody, Request: req}
		traceOf(req.Context()).exchange = exchange{host: req.URL.Host, explanation: first.explanation}
	}
	traceOf(req.Context()).refusal = refusal
	return resp, nil
}

// sendLogin sends a request that carries a secret. If the secret is invalid, it returns a *lockout.RefusedError
// together with the response.
func (a *attempt) sendLogin(req *http.Request) (*http.Response, error) {
	c := a.client

	resp, err := c.roundTrip(req)
	if err != nil {
		return nil, err
	}

	if resp.StatusCode < http.StatusBadRequest || resp.StatusCode == http.StatusNotFound {
		c.loginWorks.Store(true)
	}

	if resp.StatusCode == http.StatusUnauthorized && c.confirmsRefusal(a.isPing) {
		return resp, &lockout.RefusedError{Err: loginRefusal{a.readExplanation(req, resp)}}
	}
	return resp, nil
}

// confirmsRefusal reports whether a refused secret is invalid. Some registries refuse a login for a repository that
// doesn't exist, and others for /v2/, so it logs in for a second target that no client has chosen. If there is no such
// target, the refusal stands.
func (c *Client) confirmsRefusal(wasPing bool) bool {
	isInvalid, _, _ := c.probes.Do("login", func() (any, error) {
		c.loginWorks.Store(false)
		probe := c.probeLogin(wasPing)

		return probe.isRefused || !probe.wasSent, nil
	})

	return isInvalid.(bool)
}

// probeLogin sends the credentials at most once: for /v2/, or for a manifest that the registry has delivered.
func (c *Client) probeLogin(skipPing bool) *loginProbe {
	probe := &loginProbe{}

	// The result matters to later requests, even if the client of this one hangs up.
	ctx, cancel := context.WithTimeout(context.Background(), loginWait)
	defer cancel()
	ctx, _ = withTrace(context.WithValue(ctx, loginProbeKey{}, probe), loginWait)

	known := c.health.knownManifests()
	if !skipPing && (len(known) == 0 || c.health.pingWorks.Load()) {
		_ = c.ping(ctx)
	}
	if !probe.wasSent && len(known) > 0 {
		_ = c.tryManifest(ctx, known[0].repo, known[0].digest.String())
	}

	return probe
}

// secretIn returns the encoded password or the identity token that a request carries, or "" if it has neither.
func (a *attempt) secretIn(req *http.Request) string {
	if encoded, isBasic := strings.CutPrefix(req.Header.Get("Authorization"), "Basic "); isBasic {
		return encoded
	}
	if a.fetchingToken {
		return a.identityToken
	}
	return ""
}

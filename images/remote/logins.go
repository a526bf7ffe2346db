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
	// loginWait is how long a login waits for the result of another one. It is long enough for Harbor, which delays each
	// refusal by 1.5 seconds.
	loginWait = 10 * time.Second
	// acceptedLoginWait replaces loginWait while the secret is known to work, so that one slow request delays no other.
	acceptedLoginWait = 500 * time.Millisecond
)

// errLoginRefused means that a registry has refused the credentials themselves, and not only access to some content.
var errLoginRefused = errors.New("the registry refuses the credentials")

// loginProbe is in the context of a request whose only purpose is to find out whether the credentials work.
type loginProbe struct {
	// status is that of the response to the credentials. It is 0 if they weren't sent, or got no response.
	status int
}

type loginProbeKey struct{}

func loginProbeOf(ctx context.Context) *loginProbe {
	probe, _ := ctx.Value(loginProbeKey{}).(*loginProbe)
	return probe
}

// sendUnlessRefused sends a request. If it carries a secret that the registry has refused within lockout.OwnPause,
// sendUnlessRefused responds with 401 itself.
func (a *attempt) sendUnlessRefused(req *http.Request) (*http.Response, error) {
	c := a.client

	secret := a.secretIn(req)
	if secret == "" {
		return c.roundTrip(req)
	}

	if probe := loginProbeOf(req.Context()); probe != nil {
		resp, err := c.roundTrip(req)
		if err == nil {
			probe.status = resp.StatusCode
		}
		return resp, err
	}

	login := lockout.Login{Password: secret, Pause: lockout.OwnPause, Wait: loginWait}
	if c.loginWorks.Load() {
		login.Wait = acceptedLoginWait
	}

	var resp *http.Response
	err := c.refusals.Try(req.Context(), login, func() (err error) {
		resp, err = a.sendLogin(req)
		return err
	})

	refusal, isRefused := errors.AsType[*lockout.RefusedError](err)
	if !isRefused {
		return resp, err
	}

	if resp == nil {
		resp = &http.Response{StatusCode: http.StatusUnauthorized, Body: http.NoBody, Request: req}
		traceOf(req.Context()).exchange = exchange{host: req.URL.Host}
	}
	traceOf(req.Context()).refusal = refusal
	return resp, nil
}

// sendLogin sends a request that carries a secret. If the secret is invalid, it returns a *lockout.RefusedError together
// with the response.
func (a *attempt) sendLogin(req *http.Request) (*http.Response, error) {
	c := a.client

	resp, err := c.roundTrip(req)
	if err != nil {
		return nil, err
	}

	isRefused := resp.StatusCode == http.StatusUnauthorized
	c.loginWorks.Store(!isRefused)

	if isRefused && c.confirmsRefusal(a.isPing) {
		return resp, &lockout.RefusedError{Err: errLoginRefused}
	}
	return resp, nil
}

// confirmsRefusal reports whether a refused secret is invalid. Some registries refuse a login for a repository that
// doesn't exist, and others for /v2/, so it logs in for a second target that no client has chosen: /v2/, or else a
// manifest that the registry has delivered. If there is no such target, the first refusal stands.
func (c *Client) confirmsRefusal(wasPing bool) bool {
	isInvalid, _, _ := c.probes.Do("login", func() (any, error) {
		probe := &loginProbe{}

		// The result matters to later requests, even if this one's client hangs up.
		ctx, cancel := context.WithTimeout(context.Background(), loginWait)
		defer cancel()
		ctx, _ = withTrace(context.WithValue(ctx, loginProbeKey{}, probe), loginWait)

		if !wasPing {
			_ = c.ping(ctx)
		}
		if known := c.health.knownManifests(); probe.status == 0 && len(known) > 0 {
			_ = c.tryManifest(ctx, known[0].repo, known[0].digest.String())
		}

		return probe.status == 0 || probe.status == http.StatusUnauthorized, nil
	})

	return isInvalid.(bool)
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

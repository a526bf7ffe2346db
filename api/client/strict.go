package client

import (
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	"pier/internal/model"
	"pier/internal/wait"
)

// strictTimeout is how long a node may stay silent towards the result of Client.Strict, before or during a response.
const strictTimeout = 2 * time.Minute

// Strict returns a client for unattended work that must not act on an outdated state. If the node answers from a state
// that no quorum has confirmed, a request fails with an *Error with status 503. Requests also fail if the node stays
// silent for strictTimeout.
func (c *Client) Strict() *Client {
	transport := c.http.Transport.(*http.Transport).Clone()
	transport.ResponseHeaderTimeout = strictTimeout
	transport.HTTP2 = &http.HTTP2Config{SendPingTimeout: strictTimeout}

	strict := *c
	strict.http = &http.Client{Transport: transport, CheckRedirect: c.http.CheckRedirect}
	strict.isStrict = true
	return &strict
}

func (c *Client) roundTripStrictly(req *http.Request) (*http.Response, error) {
	silence := fmt.Errorf("the node at %s sent nothing for %s", c.address, strictTimeout)
	ctx, stall := wait.WithStallTimer(req.Context(), strictTimeout, silence)
	stall.Pause() // Until the response begins, the transport's own timeouts apply.

	resp, err := c.roundTrip(req.WithContext(ctx))
	if err != nil {
		stall.Close()
		return nil, err
	}

	resp.Body = stall.Watch(resp.Body)
	if err := checkCurrent(resp.Header); err != nil {
		_ = resp.Body.Close()
		return nil, err
	}
	return resp, nil
}

// checkCurrent returns an *Error if the headers of a response say that the node's state may be outdated.
func checkCurrent(header http.Header) error {
	isStaleWarning := func(text string) bool { return strings.HasPrefix(text, model.StaleWarning) }
	warnings := Warnings(header)
	stale := &Error{Status: http.StatusServiceUnavailable, Code: "UNAVAILABLE"}

	switch {
	case header.Get(model.HeaderStale) == model.StaleNoQuorum, slices.ContainsFunc(warnings, IsQuorumWarning):
		stale.Message = model.ErrNoQuorum.Error() + ", so its tags may be outdated"
		stale.NoQuorum = true
	case header.Get(model.HeaderStale) != "", slices.ContainsFunc(warnings, isStaleWarning):
		stale.Message = "this node is still catching up with the others, so its tags may be outdated"
	default:
		return nil
	}
	return stale
}

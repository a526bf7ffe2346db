package api

import (
	"net"
	"net/http"

	"pier/internal/limits"
)

// This file exposes internals to the tests in package api_test. Those tests can't be in package api, because their
// fixture imports it.

const (
	MaxHeader     = maxHeader
	HeaderTimeout = headerTimeout

	// Overflow is the number of extra connections that the test listeners accept beyond their regular limit.
	Overflow = 8
)

// Limit wraps l so that it keeps at most the given number of regular connections open.
func Limit(l net.Listener, connections int64, withTLS bool) net.Listener {
	return newConnections(connections, Overflow, maxHeaders).listener(l, withTLS)
}

// LimitHeaders wraps l so that only the given number of connections may read a request header at once. It also returns
// the pool that enforces this limit.
func LimitHeaders(l net.Listener, headers int64) (net.Listener, *limits.Pool) {
	s := newConnections(maxHeaders, Overflow, headers)
	return s.listener(l, false), &s.headers
}

func (a *API) Transfers() *limits.Pool { return &a.pools.Transfers }

func (a *API) Track(next http.Handler) http.Handler { return a.track(false, next) }

func (a *API) Requests() *limits.Pool { return &a.pools.Requests }

func (a *API) Scans() *limits.Pool { return &a.ui.Scans }

func (a *API) Finds() *limits.Pool { return &a.ui.Finds }

// NotFoundOnceAdmitted returns a handler that waits until its connection is admitted within the regular connection
// limit, and then responds with status 404.
func NotFoundOnceAdmitted() http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if awaitAdmission(r) == nil {
			http.NotFound(w, r)
		}
	})
}

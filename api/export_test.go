package api

import (
	"net"
	"net/http"

	"pier/internal/limits"
)

// This file is for the tests in package api_test. They can't be in package api, since their fixture imports it.

const (
	MaxHeader     = maxHeader
	HeaderTimeout = headerTimeout
)

// Limit returns a listener with a limit of connections.
func Limit(l net.Listener, connections int64, withTLS bool) net.Listener {
	return newConnections(connections, maxHeaders).listener(l, withTLS)
}

// LimitHeaders returns a listener with few places for headers, and their pool.
func LimitHeaders(l net.Listener, headers int64) (net.Listener, *limits.Pool) {
	s := newConnections(maxHeaders, headers)
	return s.listener(l, false), &s.headers
}

func (a *API) Transfers() *limits.Pool { return &a.pools.Transfers }

func (a *API) Track(next http.Handler) http.Handler { return a.track(false, next) }

func (a *API) Requests() *limits.Pool { return &a.pools.Requests }

func (a *API) Scans() *limits.Pool { return &a.ui.Scans }

package api

import (
	"net/http"

	"pier/internal/limits"
)

// This file is for the tests in package api_test. They can't be in package api, since their fixture imports it.

const (
	MaxConnections = maxConnections
	MaxIdle        = maxIdle
	MaxHeader      = maxHeader
	HeaderTimeout  = headerTimeout
)

// NewLimitedServer returns a server with other limits of connections.
func NewLimitedServer(h http.Handler, limit, idle int64, isProxy func(address string) bool) *http.Server {
	return newServer(h, nil, limit, idle, isProxy)
}

func (a *API) Track(next http.Handler) http.Handler { return a.track(false, next) }

func (a *API) Requests() *limits.Pool { return &a.requests }

func (a *API) Scans() *limits.Pool { return &a.ui.Scans }

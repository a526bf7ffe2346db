package api

import (
	"log/slog"
	"net/http"
	"time"

	"pier/internal/limits"
)

const (
	headerTimeout = 30 * time.Second
	idleTimeout   = 2 * time.Minute
	maxHeader     = 24 << 10 // Podman asks for up to 1,024 ranges of a layer at once
)

// NewServer returns a server for the control socket. API.Server has the same limits. A TLS handshake and a header may
// take 30 s each, a header may have 24 KiB, and a connection may be idle for two minutes. The server keeps at most
// 4,096 connections, and at most 1,024 of them without a request; one address gets at most half of each. Over a limit,
// the address with the most connections loses the one that has been idle longest. There is no fixed deadline for
// bodies; package request checks that they make progress.
func NewServer(h http.Handler, logger *slog.Logger) *http.Server {
	return newServer(h, logger, maxConnections, maxIdle, func(string) bool { return false })
}

// Server returns the server for clients.
func (a *API) Server() *http.Server {
	return newServer(a.Handler(), a.cfg.Logger, maxConnections, maxIdle, a.access.IsProxy)
}

// Server returns the server of the HTTP port. It keeps fewer connections than others, since its answers are short.
func (s HTTPSRedirect) Server(logger *slog.Logger) *http.Server {
	return newServer(s, logger, maxConnections/8, maxIdle/8, func(string) bool { return false })
}

func newServer(
	h http.Handler, logger *slog.Logger, limit, idle int64, isProxy func(address string) bool,
) *http.Server {
	if logger == nil {
		logger = slog.New(slog.DiscardHandler)
	}
	protocols := new(http.Protocols)
	protocols.SetHTTP1(true) // one HTTP/2 connection could have hundreds of requests with large headers
	conns := &connections{pool: limits.Pool{Size: limit}, idle: limits.Pool{Size: idle}, isProxy: isProxy}
	return &http.Server{
		Protocols:   protocols,
		ConnState:   conns.changed,
		ConnContext: conns.context,
		Handler:     conns.handler(h),
		// Go's own answer to OPTIONS * would bypass all limits.
		DisableGeneralOptionsHandler: true,
		ReadHeaderTimeout:            headerTimeout,
		IdleTimeout:                  idleTimeout,
		MaxHeaderBytes:               maxHeader,
		ErrorLog:                     slog.NewLogLogger(logger.Handler(), slog.LevelDebug),
	}
}

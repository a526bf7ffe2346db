package api

import (
	"context"
	"crypto/tls"
	"log/slog"
	"net"
	"net/http"
	"time"

	"pier/api/request"
	"pier/internal/limits"
)

const (
	idleTimeout = 2 * time.Minute
	// headerTimeout also limits the TLS handshake. It is long because the time includes the wait for a CPU, which a crowd
	// of clients can stretch beyond half a minute. It isn't the defense against slow clients: a full pool of connections
	// closes those much sooner.
	headerTimeout = idleTimeout

	// maxHeader is the maximum size of a request header, in bytes. It has to allow for Podman, which asks for up to 1,024
	// ranges of a layer in one request.
	maxHeader = 24 << 10
)

// Server returns the HTTP server for clients, and a wrapper of l that the server must be run on. config is nil for
// plain HTTP.
//
// The wrapper enforces the node's connection limit. At the limit, it closes idle connections, or else makes new clients
// wait. Health probes don't have to wait; see overflow.go.
func (a *API) Server(l net.Listener, config *tls.Config) (*http.Server, net.Listener) {
	return a.server(a.Handler(), l, config)
}

// HubMirrorServer is like Server, but serves the HubMirror handler. The two servers share one connection limit.
func (a *API) HubMirrorServer(l net.Listener, config *tls.Config) (*http.Server, net.Listener) {
	return a.server(a.HubMirror(), l, config)
}

func (a *API) server(h http.Handler, l net.Listener, config *tls.Config) (*http.Server, net.Listener) {
	s := NewServer(h, a.cfg.Logger)
	s.TLSConfig = config
	if config != nil && config.GetCertificate != nil {
		a.handshakes.attach(s)
	}

	return s, a.conns.listener(l, config != nil)
}

// Server returns the server for the plain HTTP port, and a wrapper of l that the server must be run on. Redirects are
// quick, so the wrapper allows only a small fraction of the connections that resources would permit.
func (s HTTPSRedirect) Server(
	l net.Listener, resources limits.Resources, logger *slog.Logger,
) (*http.Server, net.Listener) {
	open := max(resources.Connections()/32, 8)
	conns := newConnections(open, open, open/4)
	return NewServer(s, logger), conns.listener(l, false)
}

// NewServer returns an HTTP/1 server with Pier's timeouts. Unlike API.Server, it doesn't limit the number of
// connections, which suits the control socket. logger may be nil.
//
// The TLS handshake and a request header may take two minutes each, and a connection may be idle for as long. A header
// may be up to 24 KiB. Bodies have no fixed deadline; package request checks that they make progress instead.
func NewServer(h http.Handler, logger *slog.Logger) *http.Server {
	if logger == nil {
		logger = slog.New(slog.DiscardHandler)
	}

	// HTTP/2 stays disabled, because a single connection could then carry hundreds of requests with large headers.
	protocols := new(http.Protocols)
	protocols.SetHTTP1(true)

	stopping, stop := context.WithCancel(context.Background())
	server := &http.Server{
		BaseContext:       func(net.Listener) context.Context { return request.WithStopping(stopping.Done()) },
		Protocols:         protocols,
		ConnState:         connectionChanged,
		ConnContext:       withConnection,
		Handler:           trackConnection(h),
		ReadHeaderTimeout: headerTimeout,
		IdleTimeout:       idleTimeout,
		MaxHeaderBytes:    maxHeader,
		ErrorLog:          slog.NewLogLogger(logger.Handler(), slog.LevelDebug),

		// The built-in handler for "OPTIONS *" would bypass all limits.
		DisableGeneralOptionsHandler: true,
	}
	server.RegisterOnShutdown(stop)

	return server
}

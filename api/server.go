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
	headerTimeout = 30 * time.Second
	idleTimeout   = 2 * time.Minute
	maxHeader     = 24 << 10 // Podman asks for up to 1,024 ranges of a layer at once
)

// Server returns the server for clients, and the listener that it must serve in place of l. When the node has as many
// connections as its resources allow, the listener closes idle ones, or else accepts new ones later.
func (a *API) Server(l net.Listener, config *tls.Config) (*http.Server, net.Listener) {
	return a.server(a.Handler(), l, config)
}

// HubMirrorServer is like Server, for HubMirror. Both share the limits.
func (a *API) HubMirrorServer(l net.Listener, config *tls.Config) (*http.Server, net.Listener) {
	return a.server(a.HubMirror(), l, config)
}

func (a *API) server(h http.Handler, l net.Listener, config *tls.Config) (*http.Server, net.Listener) {
	s := NewServer(h, a.cfg.Logger)
	s.TLSConfig = config
	return s, a.conns.listener(l, config != nil)
}

// Server is like API.Server, for the HTTP port. It keeps few connections, since its answers are short.
func (s HTTPSRedirect) Server(l net.Listener, r limits.Resources, logger *slog.Logger) (*http.Server, net.Listener) {
	n := max(r.Connections()/32, 8)
	return NewServer(s, logger), newConnections(n, n/4).listener(l, false)
}

// NewServer returns a server without a limit on connections, as the control socket needs it. A TLS handshake and a
// header may take 30 s each, a header may have 24 KiB, and a connection may be idle for two minutes. There is no fixed
// deadline for bodies; package request checks that they make progress.
func NewServer(h http.Handler, logger *slog.Logger) *http.Server {
	if logger == nil {
		logger = slog.New(slog.DiscardHandler)
	}
	protocols := new(http.Protocols)
	protocols.SetHTTP1(true) // one HTTP/2 connection could have hundreds of requests with large headers
	stopping, stop := context.WithCancel(context.Background())
	s := &http.Server{
		BaseContext: func(net.Listener) context.Context { return request.WithStopping(stopping.Done()) },
		Protocols:   protocols,
		ConnState:   connectionChanged,
		ConnContext: withConnection,
		Handler:     trackConnection(h),
		// Go's own answer to OPTIONS * would bypass all limits.
		DisableGeneralOptionsHandler: true,
		ReadHeaderTimeout:            headerTimeout,
		IdleTimeout:                  idleTimeout,
		MaxHeaderBytes:               maxHeader,
		ErrorLog:                     slog.NewLogLogger(logger.Handler(), slog.LevelDebug),
	}
	s.RegisterOnShutdown(stop)
	return s
}

package node

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"pier/api"
)

// redirectTimeout limits each request to the port of http-listen. All answers there are short.
const redirectTimeout = 30 * time.Second

// unsentBytes is how much unsent data the kernel buffers for a client that reads slowly. The default is 4 MiB for each
// connection.
const unsentBytes = 1 << 20

func listenTCP(address string) (net.Listener, error) {
	var failed error
	cfg := net.ListenConfig{Control: func(_, _ string, c syscall.RawConn) error {
		err := c.Control(func(fd uintptr) { // the listener's connections inherit the option
			failed = unix.SetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_NOTSENT_LOWAT, unsentBytes)
		})
		return errors.Join(err, failed)
	}}
	cfg.SetMultipathTCP(false) // multipath connections don't inherit the option
	return cfg.Listen(context.Background(), "tcp", address)
}

type httpServer struct {
	lis    net.Listener
	server *http.Server
}

// run serves until the server is shut down or closed.
func (s *httpServer) run() error {
	serve := s.server.Serve
	if s.server.TLSConfig != nil {
		serve = func(lis net.Listener) error { return s.server.ServeTLS(lis, "", "") }
	}
	if err := serve(s.lis); !errors.Is(err, http.ErrServerClosed) {
		return fmt.Errorf("serve %s: %w", s.lis.Addr(), err)
	}
	return nil
}

// close breaks all connections.
func (s *httpServer) close() {
	if s.server != nil {
		_ = s.server.Close()
	}
	_ = s.lis.Close()
}

func (s *httpServer) address() string { return s.lis.Addr().String() }

// uiURL returns the address of the web UI for browsers. Without public-url and hostnames it is for this machine only.
func (n *Node) uiURL() string {
	settings := n.cfg.Access
	if settings.PublicURL != "" {
		return settings.PublicURL
	}
	host, port, _ := net.SplitHostPort(n.Address()) // always valid for a listener
	if ip := net.ParseIP(host); len(settings.Hostnames) > 0 {
		host = settings.Hostnames[0]
	} else if ip.IsUnspecified() {
		host = "127.0.0.1"
	}
	return strings.TrimSuffix(n.URL(), n.Address()) + net.JoinHostPort(host, port)
}

// openRedirect binds the HTTP port that sends clients to HTTPS and answers ACME servers, if the settings ask for it.
func (n *Node) openRedirect() error {
	if n.cfg.Access.HTTPListen == "" {
		return nil
	}
	lis, err := n.listen(n.cfg.Access.HTTPListen)
	if err != nil {
		return fmt.Errorf("listen for HTTP: %w%s", err, portInUseHint(err, "http-listen"))
	}
	_, port, _ := net.SplitHostPort(n.Address()) // always valid for a listener
	redirect := api.HTTPSRedirect{PublicURL: n.cfg.Access.PublicURL, Port: port, Covers: n.parts.certs.Server.Covers}
	redirect.Challenge, _ = n.parts.certs.Server.(http.Handler) // answers ACME servers
	server, lis := redirect.Server(lis, n.opts.Resources, n.opts.Logger)
	server.ReadTimeout, server.WriteTimeout = redirectTimeout, redirectTimeout
	server.SetKeepAlivesEnabled(false)
	n.redirect = &httpServer{lis: lis, server: server}
	n.servers = append(n.servers, n.redirect)
	return nil
}

// HTTPAddress returns the address of the setting http-listen, for tests.
func (n *Node) HTTPAddress() string { return n.redirect.address() }

// openHubMirror binds the port for clients that can't name the registry that they want a mirror of.
func (n *Node) openHubMirror() error {
	if n.cfg.MirrorListen == "" {
		return nil
	}
	lis, err := n.listen(n.cfg.MirrorListen)
	if err != nil {
		return fmt.Errorf("listen for the mirror's clients: %w%s", err, portInUseHint(err, "mirror-listen"))
	}
	server, lis := n.parts.api.HubMirrorServer(lis, n.parts.certs.TLS())
	n.servers = append(n.servers, &httpServer{lis: lis, server: server})
	return nil
}

// openMonitor binds the port for metrics and probes, if the settings ask for it.
func (n *Node) openMonitor() error {
	if n.cfg.MetricsListen == "" {
		return nil
	}
	lis, err := n.listen(n.cfg.MetricsListen)
	if err != nil {
		return fmt.Errorf("listen for metrics and probes: %w%s", err, portInUseHint(err, "metrics-listen"))
	}
	server, lis := n.parts.api.MonitorServer(lis)
	n.servers = append(n.servers, &httpServer{lis: lis, server: server})
	return nil
}

package node

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"strings"
	"sync/atomic"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"pier/api"
	"pier/cmd/pier/config"
)

// redirectTimeout limits the duration of each request to the --http-listen port, which sends only short responses.
const redirectTimeout = 30 * time.Second

// unsentBytes limits how much unsent data the kernel buffers for a client that reads slowly. Without this limit, the
// kernel would buffer up to 4 MiB for each connection.
const unsentBytes = 1 << 20

// listenTCP opens a TCP listener whose connections inherit the unsentBytes limit.
func listenTCP(address string) (net.Listener, error) {
	cfg := net.ListenConfig{Control: limitUnsentBytes}
	cfg.SetMultipathTCP(false) // Multipath connections wouldn't inherit the limit from the listener.

	return cfg.Listen(context.Background(), "tcp", address)
}

// limitUnsentBytes sets the TCP_NOTSENT_LOWAT option of a socket to unsentBytes.
func limitUnsentBytes(_, _ string, conn syscall.RawConn) error {
	var optionErr error
	err := conn.Control(func(fd uintptr) {
		optionErr = unix.SetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_NOTSENT_LOWAT, unsentBytes)
	})

	return errors.Join(err, optionErr)
}

// httpServer is an HTTP server together with the listener that it serves.
type httpServer struct {
	lis    net.Listener
	server *http.Server

	isRefusing atomic.Bool // see stopAccepting
}

// run serves requests until the server is shut down or closed, and then returns nil.
func (s *httpServer) run() error {
	var err error
	if s.server.TLSConfig != nil {
		err = s.server.ServeTLS(s.lis, "", "")
	} else {
		err = s.server.Serve(s.lis)
	}

	if errors.Is(err, http.ErrServerClosed) || s.isRefusing.Load() {
		return nil
	}

	return fmt.Errorf("serve %s: %w", s.lis.Addr(), err)
}

// stopAccepting closes the listener and the idle connections. The requests in progress continue.
func (s *httpServer) stopAccepting() {
	s.isRefusing.Store(true)
	_ = s.lis.Close()
	s.server.SetKeepAlivesEnabled(false)
}

// close closes the listener and all connections, without waiting for requests to finish.
func (s *httpServer) close() {
	if s.server != nil {
		_ = s.server.Close()
	}
	_ = s.lis.Close()
}

func (s *httpServer) address() string { return s.lis.Addr().String() }

// publicURL returns the URL by which clients know a registry whose node listens at listenURL. It returns "" if the
// settings don't determine that URL. A host name isn't enough behind a proxy, which has its own scheme and port.
func publicURL(settings config.Access, listenURL string) string {
	if settings.PublicURL != "" {
		return strings.TrimSuffix(settings.PublicURL, "/")
	}
	if len(settings.Hostnames) == 0 || len(settings.TrustedProxies) > 0 {
		return ""
	}

	scheme, address, _ := strings.Cut(listenURL, "://")
	_, port, _ := net.SplitHostPort(address) // The address of a listener is always well formed.
	origin := scheme + "://" + net.JoinHostPort(settings.Hostnames[0], port)

	// Image names omit the default port.
	if scheme == "https" {
		return strings.TrimSuffix(origin, ":443")
	}
	return strings.TrimSuffix(origin, ":80")
}

// uiURL returns the URL at which a browser can open the web UI. If the public URL is unknown, the result is derived
// from the listen address and may work only on this machine.
func (n *Node) uiURL() string {
	if public := publicURL(n.cfg.Access, n.URL()); public != "" {
		return public
	}

	host, port, _ := net.SplitHostPort(n.Address()) // The address of a listener is always well formed.
	if net.ParseIP(host).IsUnspecified() {
		host = "127.0.0.1"
	}

	scheme := strings.TrimSuffix(n.URL(), n.Address())
	return scheme + net.JoinHostPort(host, port)
}

// openRedirect binds the --http-listen port, if it is set. That port redirects clients to HTTPS and answers ACME
// HTTP-01 challenges.
func (n *Node) openRedirect() error {
	if n.cfg.Access.HTTPListen == "" {
		return nil
	}

	lis, err := n.listen(n.cfg.Access.HTTPListen)
	if err != nil {
		return fmt.Errorf("listen for HTTP: %w%s", err, portInUseHint(err, "http-listen"))
	}

	_, port, _ := net.SplitHostPort(n.Address()) // The address of a listener is always well formed.
	redirect := api.HTTPSRedirect{PublicURL: n.cfg.Access.PublicURL, Port: port, Covers: n.parts.certs.Server.Covers}

	// With --tls acme, the certificate source is also the handler for challenges.
	if manager := n.parts.certs.ACME(); manager != nil {
		redirect.Challenge = manager
	}

	server, lis := redirect.Server(lis, n.opts.Resources, n.opts.Logger)
	server.ReadTimeout = redirectTimeout
	server.WriteTimeout = redirectTimeout
	server.SetKeepAlivesEnabled(false)

	n.redirect = &httpServer{lis: lis, server: server}
	n.servers = append(n.servers, n.redirect)
	return nil
}

// HTTPAddress returns the HOST:PORT that was bound for --http-listen. The method is meant for tests, and must be called
// only if that flag is set.
func (n *Node) HTTPAddress() string { return n.redirect.address() }

// openHubMirror binds the --mirror-listen port, if it is set. That port is a pull-through cache of Docker Hub, for old
// Docker versions that can't tell a mirror which upstream registry they want.
func (n *Node) openHubMirror() error {
	if n.cfg.MirrorListen == "" {
		return nil
	}

	lis, err := n.listen(n.cfg.MirrorListen)
	if err != nil {
		return fmt.Errorf("listen for the mirror's clients: %w%s", err, portInUseHint(err, "mirror-listen"))
	}

	server, lis := n.parts.api.HubMirrorServer(lis, n.parts.certs.TLS())
	mirror := &httpServer{lis: lis, server: server}
	n.servers = append(n.servers, mirror)
	n.clientServers = append(n.clientServers, mirror)
	return nil
}

// openMonitor binds the --metrics-listen port, if it is set. That port serves only metrics and health probes.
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

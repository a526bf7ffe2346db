package cli

import (
	"context"
	"crypto/tls"
	"errors"
	"net/http"
	"net/url"
	"strings"
	"time"

	"github.com/spf13/cobra"
)

// schemeProbeTimeout limits each request that finds out whether a host uses TLS.
const schemeProbeTimeout = 5 * time.Second

// serverURL returns the URL of the selected server, which the user may have named without a scheme. A saved login
// settles the scheme, so that nobody on the network can downgrade a connection that has used HTTPS before.
func (s *Session) serverURL() string {
	if strings.Contains(s.Server, "://") {
		return s.Server
	}

	secure := "https://" + s.Server
	if _, ok := s.Logins[secure]; ok {
		return secure
	}

	// A new login looks again, because the registry may have turned on TLS since the last one.
	plain := "http://" + s.Server
	if _, ok := s.Logins[plain]; ok && s.Cmd.CommandPath() != "pier auth login" {
		return plain
	}

	// Other clients don't fall back to HTTP, so doing that would hide a blocked HTTPS port.
	if s.isClient && !IsLoopback(s.Server) {
		return secure
	}

	if responds(s.Context(), secure) {
		return secure
	}
	if IsLoopback(s.Server) {
		return plain
	}
	if !responds(s.Context(), plain) {
		return secure
	}

	// Falling back exposes no credentials: none are saved for this URL, and both PIER_TOKEN and `pier auth login` refuse
	// an unencrypted connection.
	if s.Warn != nil {
		s.Warn(s.Server + " doesn't respond to HTTPS; write " + plain + " if you expect it to have no TLS")
	}

	return plain
}

// responds reports whether a server speaks the protocol of its URL, even if its certificate isn't trusted. The request
// carries no credentials.
func responds(ctx context.Context, server string) bool {
	ctx, cancel := context.WithTimeout(ctx, schemeProbeTimeout)
	defer cancel()

	request, err := http.NewRequestWithContext(ctx, http.MethodHead, server+"/healthz", nil)
	if err != nil {
		return false
	}
	request.Close = true

	response, err := http.DefaultTransport.RoundTrip(request)
	if err != nil {
		_, isUntrusted := errors.AsType[*tls.CertificateVerificationError](err)
		return isUntrusted
	}

	_ = response.Body.Close()
	return true
}

// PrepareForHost is like prepare, for a command that can name its server in an argument. host may be empty.
func (s *Session) PrepareForHost(cmd *cobra.Command, host string) error {
	if host == "" {
		return s.prepare(cmd, nil)
	}

	if cmd.Flags().Changed("server") || cmd.Flags().Changed("data-dir") {
		return UsageError("wrong arguments: use only one of HOST, --server and --data-dir")
	}

	s.Server = host
	return s.prepare(cmd, nil)
}

// IsPrivate reports whether the connection to the server is encrypted or local.
func IsPrivate(server string) bool {
	u, err := url.Parse(server)
	if err != nil {
		return false
	}

	isLocal := u.Scheme == "http" && IsLoopback(u.Host)
	return u.Scheme == "https" || isLocal
}

package remote

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"strings"

	"pier/internal/egress"
)

// Locate returns cfg with its Network set, and with a scheme added to its URL if the scheme is missing. The scheme is
// https, unless a server on this machine responds with plain HTTP.
//
// Locate fails if the URL is invalid, if it leads to a link-local or cloud metadata address, or if it lacks the
// scheme of a server without TLS on a private network. An unreachable registry is not an error.
func Locate(ctx context.Context, cfg Config) (Config, error) {
	address := cfg.URL
	hasScheme := strings.Contains(address, "://")
	if !hasScheme {
		cfg.URL = "https://" + address
	}

	parsed, err := url.Parse(cfg.URL)
	if err != nil || !IsBaseURL(cfg.URL) {
		return cfg, errors.New("the registry's URL is invalid; want one such as https://old.lan:5000")
	}

	ctx, cancel := context.WithTimeout(ctx, cfg.Timeout)
	defer cancel()

	// Behind a proxy, public names may never resolve.
	cfg.Network, err = egress.LookUp(ctx, parsed.Hostname())
	proxy, _ := http.ProxyFromEnvironment(&http.Request{URL: parsed})
	cfg.Unresolved = err != nil && proxy == nil && cfg.Dial == nil

	if cfg.Network == egress.Metadata {
		return cfg, fmt.Errorf("%s is a link-local or metadata address, not a registry", parsed.Hostname())
	}

	if hasScheme || cfg.Network == egress.Public || !speaksPlainHTTP(ctx, cfg) {
		return cfg, nil
	}
	if cfg.Network != egress.Loopback {
		return cfg, fmt.Errorf("%s has no TLS; to use it without encryption, name it http://%[1]s", address)
	}

	cfg.URL = "http://" + address
	return cfg, nil
}

// speaksPlainHTTP reports whether the registry responds to a TLS handshake with plain HTTP. It sends no credentials.
func speaksPlainHTTP(ctx context.Context, cfg Config) bool {
	cfg.User = ""
	cfg.Helpers = nil
	c := New(cfg, &Health{})
	defer c.CloseIdleConnections()

	return errors.Is(c.ping(ctx), http.ErrSchemeMismatch)
}

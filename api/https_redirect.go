package api

import (
	"net/http"
	"net/netip"
	"net/url"
	"strings"

	"pier/api/access/httpguard"
	"pier/api/apierr"
)

// HTTPSRedirect is the handler for the plain HTTP port of a registry that uses HTTPS. It redirects browsers, and gives
// registry clients an error that names the HTTPS address. It never asks for credentials.
type HTTPSRedirect struct {
	// PublicURL is the registry's URL. If it is empty, redirects lead to the requested host, on Port.
	PublicURL string
	// Port is the registry's HTTPS port.
	Port string
	// Covers reports whether the registry's certificate is valid for a host. Requests for other hosts aren't redirected.
	Covers func(host string) bool
	// Challenge serves ACME HTTP-01 challenges. It may be nil.
	Challenge http.Handler
}

const challengePath = "/.well-known/acme-challenge/"

// ServeHTTP serves /healthz and ACME challenges, and redirects or refuses all other requests. It never reads a request
// body.
func (s HTTPSRedirect) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	path := r.URL.Path
	isRead := r.Method == http.MethodGet || r.Method == http.MethodHead
	address, knownHost := s.httpsAddress(r.Host)

	switch {
	case isRead && path == "/healthz":
		_ = healthz(w, r)
	case isRead && s.Challenge != nil && strings.HasPrefix(path, challengePath):
		s.Challenge.ServeHTTP(w, r)
	case !knownHost:
		s.refuse(w, "this registry needs HTTPS, and has no certificate for this name; use its own name with https://")
	case !isRead || isAPIPath(path):
		s.refuse(w, "this registry needs HTTPS; use "+address)
	default:
		target := url.URL{Path: "/" + strings.TrimPrefix(path, "/"), RawPath: r.URL.RawPath, RawQuery: r.URL.RawQuery}

		// Browsers must not cache the redirect, because the operator may change the HTTPS port.
		w.Header().Set("Cache-Control", "no-store")
		w.Header().Set("Location", address+target.RequestURI())
		w.WriteHeader(http.StatusPermanentRedirect)
	}
}

// isAPIPath reports whether a path belongs to one of the APIs, rather than to the web UI.
func isAPIPath(path string) bool {
	return isRegistryPath(path) || hasPathPrefix(path, httpguard.TokenPath) || hasPathPrefix(path, "/api")
}

// refuse responds with status 426 (Upgrade Required), and closes the connection so that the request body isn't read.
//
// API clients must not be redirected, because they would keep using the HTTP address, and later send their password
// there. No client sends credentials after status 426, and `docker pull`, crane, oras and regctl all show the message.
func (s HTTPSRedirect) refuse(w http.ResponseWriter, message string) {
	w.Header().Set("Upgrade", "TLS/1.2, HTTP/1.1")
	w.Header().Set("Connection", "close")
	apierr.New(426, apierr.Unsupported, "%s", message).Write(w)
}

// httpsAddress returns the registry's base URL for a request with the given Host header. It returns false if the host
// isn't one of the registry's names.
func (s HTTPSRedirect) httpsAddress(requested string) (string, bool) {
	public, err := url.Parse(s.PublicURL)
	if err == nil && public.Scheme == "https" {
		return "https://" + public.Host, true
	}

	host := httpguard.HostName(requested)
	valid := isHostname(host)
	ip, err := netip.ParseAddr(host)
	if err == nil {
		host = ip.String()
		valid = ip.Zone() == ""
	}

	if !valid || !s.Covers(host) {
		return "", false
	}

	if ip.Is6() {
		host = "[" + host + "]"
	}
	if s.Port != "443" {
		host += ":" + s.Port
	}

	return "https://" + host, true
}

// isHostname reports whether host has the length and the characters of a lowercase DNS name.
func isHostname(host string) bool {
	return host != "" && len(host) <= 253 && strings.Trim(host, "abcdefghijklmnopqrstuvwxyz0123456789-_.") == ""
}

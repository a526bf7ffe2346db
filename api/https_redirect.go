package api

import (
	"net/http"
	"net/netip"
	"net/url"
	"strings"

	"pier/api/access"
	"pier/api/apierr"
	"pier/api/registry"
	"pier/api/request"
)

// HTTPSRedirect answers on the HTTP port of a registry that uses HTTPS. It redirects browsers. Registry clients get an
// error that names the HTTPS address. No answer asks for a password.
type HTTPSRedirect struct {
	// PublicURL is the registry's URL. If it is empty, the registry is at the requested host and Port.
	PublicURL, Port string
	// Covers reports whether the registry's certificate is valid for a host. Other hosts get no redirect.
	Covers func(host string) bool
	// Challenge answers ACME servers below challengePath; it may be nil.
	Challenge http.Handler
}

const challengePath = "/.well-known/acme-challenge/"

// ServeHTTP answers one request. It reads no body.
func (s HTTPSRedirect) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	reads := r.Method == http.MethodGet || r.Method == http.MethodHead
	address, known := s.httpsAddress(r.Host)
	switch path := r.URL.Path; {
	case reads && path == "/healthz":
		_ = request.WriteJSON(w, map[string]string{"status": "ok"})
	case reads && s.Challenge != nil && strings.HasPrefix(path, challengePath):
		s.Challenge.ServeHTTP(w, r)
	case !known:
		s.refuse(w, "this registry needs HTTPS, and has no certificate for this name; use its own name with https://")
	case !reads || isRegistry(path):
		s.refuse(w, "this registry needs HTTPS; use "+address)
	default:
		target := url.URL{Path: "/" + strings.TrimPrefix(path, "/"), RawPath: r.URL.RawPath, RawQuery: r.URL.RawQuery}
		w.Header().Set("Cache-Control", "no-store") // the port may change
		w.Header().Set("Location", address+target.RequestURI())
		w.WriteHeader(http.StatusPermanentRedirect)
	}
}

// isRegistry reports whether a path is for programs, not for browsers.
func isRegistry(path string) bool {
	for _, of := range []string{registry.Prefix, access.TokenPath, "/api"} {
		if path == of || strings.HasPrefix(path, of+"/") {
			return true
		}
	}
	return false
}

// refuse answers a request that must not be redirected: a client that followed the redirect would later send a password
// to the HTTP address too. No client sends credentials after status 426, and `docker pull`, crane, oras and regctl show
// its text. The connection is closed, so that the body isn't read.
func (s HTTPSRedirect) refuse(w http.ResponseWriter, message string) {
	w.Header().Set("Upgrade", "TLS/1.2, HTTP/1.1")
	w.Header().Set("Connection", "close")
	apierr.New(426, apierr.Unsupported, "%s", message).Write(w)
}

// httpsAddress returns the registry's HTTPS address for a requested host, or false if the host isn't the registry's.
func (s HTTPSRedirect) httpsAddress(asked string) (string, bool) {
	if u, err := url.Parse(s.PublicURL); err == nil && u.Scheme == "https" {
		return "https://" + u.Host, true
	}
	host := access.HostName(asked)
	ip, err := netip.ParseAddr(host)
	if err == nil {
		host = ip.WithZone("").String()
	}
	if err != nil && !isHostname(host) || ip.Zone() != "" || !s.Covers(host) {
		return "", false
	}
	if ip.Is6() {
		host = "[" + host + "]"
	}
	if s.Port == "443" {
		return "https://" + host, true
	}
	return "https://" + host + ":" + s.Port, true
}

func isHostname(host string) bool {
	return host != "" && len(host) <= 253 && strings.Trim(host, "abcdefghijklmnopqrstuvwxyz0123456789-_.") == ""
}

package api

import (
	"net/http"
	"net/url"
	"strings"

	"pier/api/access"
	"pier/api/registry"
	"pier/images/mirror"
)

// A client that uses Pier as a mirror names the mirrored registry in one of three ways: with the parameter ns, with a
// path before /v2, or by connecting to the port for Docker Hub. This file turns the last two into the first.

// namespaceFromPath turns /HOST/v2/… into /v2/…?ns=HOST. As in an image's name, a host has a dot or a port.
func namespaceFromPath(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		host, rest, _ := strings.Cut(strings.TrimPrefix(r.URL.Path, "/"), "/")
		if rest = "/" + strings.TrimLeft(rest, "/"); strings.ContainsAny(host, ".:") && isRegistryPath(rest) {
			r.URL.Path, r.URL.RawPath = rest, ""
			setNamespace(r.URL, host)
		}
		next.ServeHTTP(w, r)
	})
}

// HubMirror returns the handler for the port of mirror-listen, where a name without a registry is one of Docker Hub.
// It has no admin API and no web UI.
func (a *API) HubMirror() http.Handler {
	all := a.Handler()
	other := a.track(false, http.HandlerFunc(noEndpoint))
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch path := "/" + strings.TrimLeft(r.URL.Path, "/"); {
		case !isRegistryPath(path) && path != access.TokenPath && path != "/healthz" && path != "/readyz":
			other.ServeHTTP(w, r)
			return
		case r.URL.Query().Get("ns") == "":
			r = r.Clone(r.Context())
			setNamespace(r.URL, mirror.DockerHub)
		}
		all.ServeHTTP(w, r)
	})
}

func isRegistryPath(path string) bool {
	return path == registry.Prefix || strings.HasPrefix(path, registry.Prefix+"/")
}

func setNamespace(u *url.URL, host string) {
	query := u.Query()
	query.Set("ns", host)
	u.RawQuery = query.Encode()
}

package api

import (
	"cmp"
	"net/http"
	"net/url"
	"strings"

	"pier/api/access/httpguard"
	"pier/api/registry"
	"pier/images/mirror"
)

// A client that uses Pier as a mirror can name the upstream registry in three ways: with the "ns" query parameter, with
// a path prefix before /v2, or by connecting to the port that mirrors Docker Hub. This file translates the last two
// forms into the first, so that the handlers only have to deal with "ns".

// namespaceFromPath is middleware that rewrites /HOST/v2/… to /v2/…?ns=HOST. As in image names, a host is recognized by
// its dot or its port.
func namespaceFromPath(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		host, rest, _ := strings.Cut(strings.TrimPrefix(r.URL.Path, "/"), "/")
		rest = "/" + strings.TrimLeft(rest, "/")

		if strings.ContainsAny(host, ".:") && isRegistryPath(rest) {
			setPath(r.URL, rest)
			setNamespace(r.URL, host)
		}

		next.ServeHTTP(w, r)
	})
}

// HubMirror returns the handler for the --mirror-listen port. On that port, the upstream registry defaults to Docker
// Hub. The handler serves only pulls of mirrored repositories, the token service and the health probes.
func (a *API) HubMirror() http.Handler {
	handler := a.Handler()
	notFound := a.track(false, http.HandlerFunc(noEndpoint))

	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		path := "/" + strings.TrimLeft(r.URL.Path, "/")
		isServed := isRegistryPath(path) || path == httpguard.TokenPath || path == "/healthz" || path == "/readyz"
		if !isServed {
			notFound.ServeHTTP(w, r)
			return
		}

		r = r.Clone(registry.WithMirrorPort(r.Context()))
		setNamespace(r.URL, cmp.Or(r.URL.Query().Get("ns"), mirror.DockerHub))

		handler.ServeHTTP(w, r)
	})
}

func isRegistryPath(path string) bool {
	return hasPathPrefix(path, registry.Prefix)
}

func setNamespace(u *url.URL, host string) {
	query := u.Query()
	query.Set("ns", host)
	u.RawQuery = query.Encode()
}

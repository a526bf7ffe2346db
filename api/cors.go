package api

import (
	"net/http"
	"slices"
	"strings"

	"pier/api/access/httpguard"
)

// exposedHeaders lists the response headers that scripts from other origins may read.
const exposedHeaders = "Accept-Ranges, Content-Range, Docker-Content-Digest, Docker-Distribution-Api-Version, " +
	"Docker-Upload-UUID, ETag, Link, Location, OCI-Filters-Applied, OCI-Namespace, OCI-Subject, OCI-Tag, Range, " +
	"Retry-After, Warning, WWW-Authenticate, X-Request-Id"

// allowOrigins returns CORS middleware that lets web pages from other origins use /v2 and the token service. A page
// from a listed origin may do whatever its credentials allow. The origin "*" allows only requests to which the browser
// adds no credentials.
func allowOrigins(origins []string) func(http.Handler) http.Handler {
	return func(next http.Handler) http.Handler {
		return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if r.URL.Path != httpguard.TokenPath && !isRegistryPath(r.URL.Path) {
				next.ServeHTTP(w, r)
				return
			}

			header := w.Header()
			allowed := admitOrigin(header, r, origins)
			if allowed && r.Method == http.MethodOptions {
				servePreflight(w, r)
				return
			}

			if allowed {
				header.Set("Access-Control-Expose-Headers", exposedHeaders)
			}
			next.ServeHTTP(w, r)
		})
	}
}

// admitOrigin reports whether the request's origin is allowed, and sets the response headers that tell the browser so.
func admitOrigin(header http.Header, r *http.Request, origins []string) bool {
	header.Add("Vary", "Origin")

	origin := r.Header.Get("Origin")
	isListed := slices.ContainsFunc(origins, func(o string) bool { return o != "*" && isSameOrigin(o, origin) })
	if isListed {
		header.Set("Access-Control-Allow-Origin", origin)
		header.Set("Access-Control-Allow-Credentials", "true")

		// With these headers, package httpguard would reject the request as a cross-site request.
		r.Header.Del("Origin")
		r.Header.Del("Sec-Fetch-Site")
		return true
	}

	if origin != "" && slices.Contains(origins, "*") {
		header.Set("Access-Control-Allow-Origin", "*")
		return true
	}

	return false
}

// servePreflight responds to a CORS preflight request from an allowed origin. It allows all headers that the browser
// asks for.
func servePreflight(w http.ResponseWriter, r *http.Request) {
	header := w.Header()
	header.Set("Access-Control-Allow-Methods", "GET, HEAD, POST, PUT, PATCH, DELETE")
	header.Set("Access-Control-Allow-Headers", strings.Join(r.Header.Values("Access-Control-Request-Headers"), ", "))
	header.Set("Access-Control-Max-Age", "7200")
	w.WriteHeader(http.StatusNoContent)
}

// isSameOrigin reports whether a configured origin matches an Origin header. Unlike the header, the setting may have
// uppercase letters, a trailing slash or a default port.
func isSameOrigin(setting, origin string) bool {
	setting = strings.ToLower(strings.TrimSuffix(setting, "/"))
	if strings.HasPrefix(setting, "https:") {
		return origin == strings.TrimSuffix(setting, ":443")
	}
	return origin == strings.TrimSuffix(setting, ":80")
}

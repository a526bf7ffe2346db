package api

import (
	"net/http"
	"slices"
	"strings"

	"pier/api/access"
	"pier/api/registry"
)

// exposedHeaders are the headers of answers that scripts of other origins may read.
const exposedHeaders = "Accept-Ranges, Content-Range, Docker-Content-Digest, Docker-Distribution-Api-Version, " +
	"Docker-Upload-UUID, ETag, Link, Location, OCI-Filters-Applied, OCI-Namespace, OCI-Subject, OCI-Tag, Range, " +
	"Retry-After, Warning, WWW-Authenticate, X-Request-Id"

// allowOrigins lets web pages of other origins use /v2 and the token service (CORS). Pages of a listed origin may do
// all that their login allows. The origin * allows only requests to which the browser adds no credentials.
func allowOrigins(origins []string) func(http.Handler) http.Handler {
	return func(next http.Handler) http.Handler {
		return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if path := r.URL.Path; path != access.TokenPath && !strings.HasPrefix(path+"/", registry.Prefix+"/") {
				next.ServeHTTP(w, r)
				return
			}
			h, origin := w.Header(), r.Header.Get("Origin")
			h.Add("Vary", "Origin")
			switch {
			case slices.ContainsFunc(origins, func(o string) bool { return o != "*" && isSameOrigin(o, origin) }):
				h.Set("Access-Control-Allow-Origin", origin)
				h.Set("Access-Control-Allow-Credentials", "true")
				r.Header.Del("Origin") // so that package access doesn't refuse the request as cross-site
				r.Header.Del("Sec-Fetch-Site")
			case origin != "" && slices.Contains(origins, "*"):
				h.Set("Access-Control-Allow-Origin", "*")
			default:
				next.ServeHTTP(w, r)
				return
			}
			if r.Method != http.MethodOptions {
				h.Set("Access-Control-Expose-Headers", exposedHeaders)
				next.ServeHTTP(w, r)
				return
			}
			h.Set("Access-Control-Allow-Methods", "GET, HEAD, POST, PUT, PATCH, DELETE")
			h.Set("Access-Control-Allow-Headers", strings.Join(r.Header.Values("Access-Control-Request-Headers"), ", "))
			h.Set("Access-Control-Max-Age", "7200")
			w.WriteHeader(http.StatusNoContent)
		})
	}
}

// isSameOrigin compares a setting with an Origin header, which has no slash and no default port.
func isSameOrigin(setting, origin string) bool {
	setting = strings.ToLower(strings.TrimSuffix(setting, "/"))
	if strings.HasPrefix(setting, "https:") {
		return origin == strings.TrimSuffix(setting, ":443")
	}
	return origin == strings.TrimSuffix(setting, ":80")
}

package api

import (
	"net/http"
	"slices"
	"strings"

	"pier/api/access"
	"pier/api/registry"
)

// normalize repairs requests that are wrong in form and clear in meaning, so that handlers see only the right form.
func normalize(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		u := r.URL
		if strings.HasPrefix(u.Path, "//") { // the client joined a path to a URL that ends with a slash
			u.Path, u.RawPath = "/"+strings.TrimLeft(u.Path, "/"), ""
		}
		if strings.HasPrefix(u.Path, registry.Prefix+"/") && strings.Contains(u.Path, "/blobs/uploads/") {
			// The Location of an upload has a query in distribution, so some clients append "&digest=…" to it.
			if path, query, ok := strings.Cut(u.Path, "&"); ok {
				u.Path, u.RawPath, u.RawQuery = path, "", strings.TrimSuffix(query+"&"+u.RawQuery, "&")
			}
		}
		if given := r.Header["Authorization"]; len(given) > 0 {
			given = slices.Compact(slices.DeleteFunc(given, access.IsEmptyLogin))
			if r.Header["Authorization"] = given; len(given) == 0 {
				r.Header.Del("Authorization")
			}
		}
		next.ServeHTTP(w, r)
	})
}

package api

import (
	"net/http"
	"net/url"
	"slices"
	"strings"

	"pier/api/access/httpguard"
	"pier/api/registry"
)

// normalize is middleware that corrects harmless mistakes of real clients, so that the handlers don't have to allow for
// them.
func normalize(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		normalizeURL(r.URL)
		normalizeAuthorization(r.Header)
		next.ServeHTTP(w, r)
	})
}

func normalizeURL(u *url.URL) {
	// A double slash appears when a client appends a path to a base URL that ends with a slash.
	if strings.HasPrefix(u.Path, "//") {
		setPath(u, "/"+strings.TrimLeft(u.Path, "/"))
	}

	isUpload := strings.HasPrefix(u.Path, registry.Prefix+"/") && strings.Contains(u.Path, "/blobs/uploads/")
	if !isUpload {
		return
	}

	// In the CNCF Distribution registry, an upload's URL always has a query, so some clients append "&digest=…" without
	// checking for a "?".
	if path, query, ok := strings.Cut(u.Path, "&"); ok {
		setPath(u, path)
		u.RawQuery = strings.TrimSuffix(query+"&"+u.RawQuery, "&")
	}
}

// normalizeAuthorization removes Authorization headers that are repeated or contain empty credentials.
func normalizeAuthorization(header http.Header) {
	values := slices.DeleteFunc(header["Authorization"], httpguard.IsEmptyLogin)
	if len(values) == 0 {
		delete(header, "Authorization")
		return
	}

	header["Authorization"] = slices.Compact(values)
}

// setPath replaces the path of a URL, and discards the escaped form of the old path.
func setPath(u *url.URL, path string) {
	u.Path = path
	u.RawPath = ""
}

package registry

import (
	"net/http"
	"strings"

	"github.com/opencontainers/go-digest"

	"pier/api/access/httpguard"
	"pier/api/apierr"
)

// These are the values of the Cache-Control header. Content that is addressed by digest never changes, so clients and
// proxies may cache it for a year.
const (
	cachePublic  = "public, max-age=31536000, immutable"
	cachePrivate = "private, max-age=31536000, immutable"
	cacheNever   = "no-cache"
)

// describeContent sets the response headers for a blob or a manifest, and evaluates If-Match and If-None-Match. If
// notModified is true, describeContent has already responded with status 304, and the caller must not send the content.
func describeContent(
	w http.ResponseWriter, r *http.Request, rt route, s *httpguard.Session, mediaType string, d digest.Digest,
) (notModified bool, err error) {
	header := w.Header()
	header.Set("Content-Type", mediaType)
	header.Set("X-Content-Type-Options", "nosniff")
	header.Set(headerDigest, d.String())
	header.Set("ETag", etag(d))
	header.Set("Cache-Control", cacheControl(r, rt, s))

	ifMatch := r.Header.Get("If-Match")
	if ifMatch != "" && !matchesETag(ifMatch, d) {
		return false, apierr.New(412, apierr.PreconditionFailed,
			"the content has the digest %s, which If-Match doesn't list", d)
	}

	ifNoneMatch := r.Header.Get("If-None-Match")
	if ifNoneMatch != "" && matchesETag(ifNoneMatch, d) {
		w.WriteHeader(http.StatusNotModified)
		return true, nil
	}

	return false, nil
}

// cacheControl returns the Cache-Control header for a blob or a manifest. A tag can move at any time, and shared caches
// may store only what an anonymous client was allowed to pull.
func cacheControl(r *http.Request, rt route, s *httpguard.Session) string {
	if rt.tag != "" {
		return cacheNever
	}

	mayBeAuthenticated := r.Header.Get("Authorization") != "" || s.Caller().Name != "" || s.IsRelayed()
	if mayBeAuthenticated {
		return cachePrivate
	}

	return cachePublic
}

func etag(d digest.Digest) string { return `"` + d.String() + `"` }

// matchesETag reports whether a list of entity tags, as in an If-Match header, matches the digest. It treats weak tags
// (W/) like strong ones, because equal digests mean equal bytes.
func matchesETag(header string, d digest.Digest) bool {
	for part := range strings.SplitSeq(header, ",") {
		part = strings.TrimPrefix(strings.TrimSpace(part), "W/")
		if part == "*" || part == etag(d) {
			return true
		}
	}
	return false
}

package registry

import (
	"net/http"
	"strings"

	"github.com/opencontainers/go-digest"

	"pier/api/access"
	"pier/api/apierr"
)

// Values of Cache-Control. Content under a digest never changes.
const (
	cachePublic  = "public, max-age=31536000, immutable"
	cachePrivate = "private, max-age=31536000, immutable"
	cacheNever   = "no-cache"
)

// describeContent sets the headers of content that has a digest, and checks If-Match and If-None-Match. If done is true, it
// has answered 304.
func describeContent(
	w http.ResponseWriter, r *http.Request, rt route, s *access.Session, mediaType string, d digest.Digest,
) (done bool, err error) {
	h := w.Header()
	h.Set("Content-Type", mediaType)
	h.Set("X-Content-Type-Options", "nosniff")
	h.Set(headerDigest, d.String())
	h.Set("ETag", etag(d))
	switch {
	case rt.tag != "":
		h.Set("Cache-Control", cacheNever)
	case r.Header.Get("Authorization") != "" || s.Caller().Name != "" || s.IsRelayed():
		h.Set("Cache-Control", cachePrivate)
	default:
		h.Set("Cache-Control", cachePublic)
	}
	if match := r.Header.Get("If-Match"); match != "" && !matchesETag(match, d) {
		return false, apierr.New(412, apierr.PreconditionFailed,
			"the content has the digest %s, which If-Match doesn't list", d)
	}
	if none := r.Header.Get("If-None-Match"); none != "" && matchesETag(none, d) {
		w.WriteHeader(http.StatusNotModified)
		return true, nil
	}
	return false, nil
}

func etag(d digest.Digest) string { return `"` + d.String() + `"` }

// matchesETag reports whether a list of entity tags, as in If-Match, contains d. It ignores W/: equal digests are equal
// bytes.
func matchesETag(header string, d digest.Digest) bool {
	for part := range strings.SplitSeq(header, ",") {
		part = strings.TrimPrefix(strings.TrimSpace(part), "W/")
		if part == "*" || part == etag(d) {
			return true
		}
	}
	return false
}

package registry

import (
	"cmp"
	"net/http"

	"pier/api/access/httpguard"
	"pier/api/request"
	"pier/images/mirror"
	"pier/internal/outcome"
)

// attemptOf says which work an authorized request is part of.
func attemptOf(r *http.Request, rt route, requestID string) request.Attempt {
	subject := outcome.Subject{Repository: string(rt.repo), Reference: cmp.Or(string(rt.digest), string(rt.tag))}

	switch {
	case rt.kind == kindRoot:
		return request.Attempt{}

	case rt.kind == kindUpload || rt.kind == kindUploads:
		// Only the request that completes an upload names the digest. The opening of an upload would fail for any image,
		// whereas all chunks in a repository may belong to the same layer.
		completed := r.URL.Query().Get("digest")
		subject.Reference = cmp.Or(completed, "chunks")
		if rt.kind == kindUploads {
			subject.Reference = cmp.Or(completed, requestID)
		}
		return request.Attempt{Work: outcome.LayerPushes, Subject: subject, Partial: completed == ""}

	case r.Method == http.MethodDelete:
		return request.Attempt{Work: outcome.Deletions}

	case rt.kind == kindBlob:
		return request.Attempt{Work: outcome.LayerPulls, Subject: subject, Partial: r.Method == http.MethodHead}

	case rt.kind == kindManifest && r.Method == http.MethodPut:
		return request.Attempt{Work: outcome.ManifestPushes, Subject: subject}

	case rt.kind == kindManifest:
		return request.Attempt{Work: outcome.ManifestPulls, Subject: subject}

	default:
		return request.Attempt{Work: outcome.Listings}
	}
}

// mirrorFor returns the mirrored repository that a request reads, or nil for an ordinary one. It counts the request
// toward the work of that repository's upstream, which can make a pull fail in any number of ways.
func (h *base) mirrorFor(rt route, s *httpguard.Session) *mirror.Repository {
	mirrored := h.mirror.RepositoryFor(s.Who(), rt.repo)
	if mirrored == nil {
		return nil
	}

	attempt := &s.Request.Attempt
	attempt.Work = outcome.Upstream.With(mirrored.Upstream())

	// Pulls of cached images must not hide that all others fail.
	attempt.Partial = attempt.Partial || mirrored.UpstreamFails()
	return mirrored
}

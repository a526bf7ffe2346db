package registry

import (
	"cmp"
	"errors"
	"net/http"
	"slices"
	"time"

	"pier/api/access/httpguard"
	"pier/api/request"
	"pier/images"
	"pier/images/mirror"
	"pier/internal/outcome"
)

// firstByteTimeout is how long after the opening of an upload a proxy must have delivered some of its data.
const firstByteTimeout = time.Minute

var errNeverDelivered = errors.New("a client opened an upload, but none of its data arrived; " +
	"check that the proxy neither limits the size of requests nor buffers them")

// beginAttempt records what an authorized request is about to do.
func beginAttempt(info *request.Info, r *http.Request, rt route) {
	info.Attempt = attemptOf(r, rt, info.ID)

	// Clients list an image's referrers in order to pull its signatures.
	isOfPushOrPull := slices.Contains([]outcome.Work{
		outcome.LayerPushes, outcome.ManifestPushes, outcome.LayerPulls, outcome.ManifestPulls,
	}, info.Attempt.Work)
	if isOfPushOrPull || rt.kind == kindReferrers {
		info.BeginPushOrPull()
	}
}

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

// watchDelivery records whether the data of a new upload follows, if a trusted proxy has sent the request. Nothing else
// would show that the proxy refuses layers. A client that hangs up has usually sent some data first.
func (h *base) watchDelivery(r *http.Request, up images.Upload) {
	isProxied := h.access.IsProxy(r.RemoteAddr) && r.Header.Get("X-Forwarded-For") != ""
	if !isProxied || request.IsCheck(r) {
		return
	}

	time.AfterFunc(firstByteTimeout, func() {
		switch {
		case up.Size() > 0:
			h.node.Outcomes.Request(outcome.ProxiedUploads, outcome.Subject{}, nil)
		case up.IsIdle():
			h.node.Outcomes.Request(outcome.ProxiedUploads, outcome.Subject{}, errNeverDelivered)
		}
	})
}

package registry

import (
	"errors"
	"fmt"
	"net/http"

	"pier/api/access/httpguard"
	"pier/api/request"
	"pier/fsm"
	"pier/images/propose"
	"pier/internal/oci"
)

// mount attempts a cross-repository mount, which adds a blob from another repository without an upload. If it returns
// false and no error, the client has to upload the blob. A missing permission looks the same as a missing blob, so the
// response doesn't reveal what other repositories contain.
func (h *uploads) mount(
	w http.ResponseWriter, r *http.Request, rt route, s *httpguard.Session,
) (mounted bool, err error) {
	d, err := digestParameter(r, "mount")
	if err != nil {
		return false, nil
	}

	from, ok := mountSource(r)
	if !ok {
		return false, nil
	}

	mountSession, err := s.ForMount(from)
	if mountSession == nil {
		return false, err
	}

	err = h.images.Blobs.Mount(r.Context(), mountSession.Who(), rt.repo, from, d)
	switch {
	case errors.Is(err, httpguard.ErrLogin):
		// A permission has just been revoked. If the caller has only lost access to the source repository, Wait returns
		// nil, and the client falls back to an upload.
		return false, s.Wait(r.Context(), propose.Latest)
	case errors.Is(err, fsm.ErrBlobUnknown):
		return false, nil
	case err != nil:
		return false, fmt.Errorf("mount %s: %w", d, err)
	}

	return true, created(w, route{kind: kindBlob, repo: rt.repo, digest: d})
}

// mountSource returns the repository that a request wants to mount a blob from. An empty name means any repository. The
// second result is false if the request isn't a mount, or if the name is invalid.
func mountSource(r *http.Request) (oci.Repo, bool) {
	query := r.URL.Query()
	if !query.Has("mount") {
		return "", false
	}
	if query.Get("from") == "" {
		return "", true
	}

	from, err := oci.ParseRepo(request.Unescape(query.Get("from")))
	return from, err == nil
}

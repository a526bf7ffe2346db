package registry

import (
	"errors"
	"fmt"
	"net/http"

	"pier/api/access"
	"pier/api/request"
	"pier/fsm"
	"pier/images"
)

// mount links a blob that another repository has. It returns false if the client must upload the blob, and doesn't
// reveal whether it exists.
func (g *uploads) mount(
	w http.ResponseWriter, r *http.Request, rt route, s *access.Session,
) (mounted bool, err error) {
	d, err := digestParameter(r, "mount")
	from, ok := mountSource(r)
	if err != nil || !ok {
		return false, nil
	}
	allowed, err := s.ForMount(from)
	if allowed == nil {
		return false, err
	}
	err = g.images.Blobs.Mount(r.Context(), allowed.Who(), rt.repo, from, d)
	switch {
	case err == nil:
		return true, created(w, route{kind: kindBlob, repo: rt.repo, digest: d})
	case errors.Is(err, access.ErrLogin): // Wait returns nil if only the right to pull the source was revoked
		return false, s.Wait(r.Context(), images.Latest)
	case errors.Is(err, fsm.ErrBlobUnknown):
		return false, nil
	}
	return false, fmt.Errorf("mount %s: %w", d, err)
}

// mountSource returns the repository that a request wants to mount from, or an empty one for any. It returns false if
// the request mounts nothing, or from an invalid name.
func mountSource(r *http.Request) (fsm.Repo, bool) {
	query := r.URL.Query()
	if !query.Has("mount") {
		return "", false
	}
	if query.Get("from") == "" {
		return "", true
	}
	from, err := fsm.ParseRepo(request.Unescape(query.Get("from")))
	return from, err == nil
}

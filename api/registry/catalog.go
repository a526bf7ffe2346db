package registry

import (
	"net/http"

	"pier/api/access/httpguard"
	"pier/internal/oci"
)

// catalog is the response body of /v2/_catalog.
type catalog struct {
	Repositories []oci.Repo `json:"repositories"`
}

// getCatalog lists the repositories that the caller may pull, in byte order. If more repositories follow, next is the
// last name on this page.
func (h *base) getCatalog(
	_ http.ResponseWriter, r *http.Request, _ route, s *httpguard.Session, p page,
) (response any, next string, err error) {
	repos := []oci.Repo{}
	if p.n == 0 {
		return catalog{Repositories: repos}, "", nil
	}

	err = s.EachRepository(r.Context(), "", p.after, func(repo oci.Repo) (bool, error) {
		if len(repos) == p.n {
			next = string(repos[p.n-1])
			return false, nil
		}

		repos = append(repos, repo)
		return true, nil
	})

	return catalog{Repositories: repos}, next, err
}

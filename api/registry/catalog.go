package registry

import (
	"net/http"
	"slices"
	"sync"

	"pier/api/access/httpguard"
	"pier/images"
	"pier/internal/oci"
)

// catalog is the response body of /v2/_catalog.
type catalog struct {
	Repositories []oci.Repo `json:"repositories"`
}

// These constants limit how many manifests are examined to find out whether repositories without tags are empty. Each
// empty repository counts as one more. Beyond a limit, a repository is listed, so that no page is ever short.
const (
	maxExaminedPerPage       = 20_000
	maxExaminedPerRepository = 5_000
)

// getCatalog lists the repositories that the caller may pull and that have images, in byte order. If more repositories
// follow, next is the last name on this page.
func (h *base) getCatalog(
	_ http.ResponseWriter, r *http.Request, _ route, s *httpguard.Session, p page,
) (response any, next string, err error) {
	repos := []oci.Repo{}
	if p.n == 0 {
		return catalog{Repositories: repos}, "", nil
	}

	isListed := h.newCatalogFilter(s)
	err = s.EachRepository(r.Context(), "", p.after, func(repo oci.Repo) (bool, error) {
		if listed, err := isListed(repo); !listed {
			return true, err
		}

		if len(repos) == p.n {
			next = string(repos[p.n-1])
			return false, nil
		}

		repos = append(repos, repo)
		return true, nil
	})

	return catalog{Repositories: repos}, next, err
}

// newCatalogFilter returns a function that tells the repositories with images from the empty ones, for one page.
func (h *base) newCatalogFilter(s *httpguard.Session) func(oci.Repo) (bool, error) {
	inUseLists := sync.OnceValues(func() ([]images.InUseList, error) { return images.InUseLists(h.state) })
	budget := maxExaminedPerPage

	return func(repo oci.Repo) (bool, error) {
		if budget <= 0 {
			return true, nil
		}

		hasImages, examined, err := h.state.HasImages(repo, min(budget, maxExaminedPerRepository))
		budget -= examined
		if err != nil || hasImages {
			return err == nil, err
		}
		budget--

		if !s.SeesInUse() {
			return false, nil
		}

		// An image that is in use outlasts the deletion of its tag, and an import has to find it.
		lists, err := inUseLists()
		return slices.ContainsFunc(lists, func(list images.InUseList) bool { return list.Names(repo) }), err
	}
}

package ui

import (
	"net/http"
	"strings"

	"pier/api/access/httpguard"
	"pier/api/admin"
	"pier/api/client"
	"pier/api/ui/html"
	"pier/internal/oci"
)

// maxUsedRows limits how many images the "In use" page shows. The limit is divided evenly among the lists, and applies
// separately to images that the registry has and images that it lacks.
const maxUsedRows = 2000

// inUsePage shows the lists of running images that clusters and hosts have reported, and lets administrators remove
// them.
type inUsePage struct{ *UI }

func (p inUsePage) route() {
	p.mux.Handle("GET /-/in-use", p.page(needs(httpguard.AdminUnlessOpen), p.list))
	p.mux.Handle("POST /-/in-use/remove", p.UI.submit(client.RemoveInUse, parseName))
}

func (p inUsePage) list(r *http.Request, s *httpguard.Session) (html.Body, error) {
	lists, err := admin.CallFromPage(p.admin, s.Request, r, client.ListInUse, client.None{})
	if err != nil {
		return nil, err
	}

	page := html.InUse{MayChange: s.Stale == nil && s.IsAdmin()}
	for _, list := range lists {
		limit := max(maxUsedRows/len(lists), 1)
		view := html.InUseList{
			Name:         list.Name,
			Reported:     list.Reported,
			Owner:        list.Owner,
			Old:          list.Old,
			Missing:      list.Missing[:min(len(list.Missing), limit)],
			Count:        len(list.Images),
			MissingCount: len(list.Missing),
		}

		for _, name := range list.Images[:min(len(list.Images), limit)] {
			repo := oci.SplitReference(name).Name()
			view.Images = append(view.Images, html.UsedImage{Repository: repo, Reference: strings.TrimPrefix(name, repo)})
		}
		page.Lists = append(page.Lists, view)
	}
	return page, nil
}

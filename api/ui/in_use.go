package ui

import (
	"net/http"
	"net/url"
	"strings"

	"pier/api/access"
	"pier/api/admin"
	"pier/api/client"
	"pier/api/html"
)

// maxUsedRows is how many kept images, and how many missing ones, the page shows of all lists together.
const maxUsedRows = 2000

// inUsePage shows and removes the lists of images in use.
type inUsePage struct{ *UI }

func (p inUsePage) route() {
	p.mux.Handle("GET /-/in-use", p.page(needs(access.AdminUnlessOpen), p.list))
	p.mux.Handle("POST /-/in-use/remove", submit(p.UI, client.RemoveInUse, func(form url.Values) client.NameRequest {
		return client.NameRequest{Name: form.Get("name")}
	}))
}

func (p inUsePage) list(r *http.Request, s *access.Session) (html.Body, error) {
	all, err := admin.CallFromPage(p.admin, s.Request, r, client.ListInUse, client.None{})
	out := html.InUse{MayChange: s.Stale == nil && s.IsAdmin()}
	for _, l := range all {
		rows := max(maxUsedRows/len(all), 1)
		list := html.InUseList{
			Name: l.Name, Reported: l.Reported, Old: l.Old, Count: len(l.Images), MissingCount: len(l.Missing),
			Missing: l.Missing[:min(len(l.Missing), rows)],
		}
		for _, name := range l.Images[:min(len(l.Images), rows)] {
			end := strings.IndexAny(name, ":@")
			list.Images = append(list.Images, html.UsedImage{Repository: name[:end], Reference: name[end:]})
		}
		out.Lists = append(out.Lists, list)
	}
	return out, err
}

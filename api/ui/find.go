package ui

import (
	"context"
	"net/http"
	"net/url"
	"strings"

	"pier/api/access/httpguard"
	"pier/api/client"
	"pier/api/ui/html"
)

// findPage searches SBOMs and scan reports for a package or vulnerability, like `pier scan find`.
type findPage struct{ *UI }

func (p findPage) route() {
	p.mux.Handle("GET /-/find", p.page(needs(httpguard.Catalog), p.find))
}

func (p findPage) find(r *http.Request, s *httpguard.Session) (html.Body, error) {
	return p.search(r.Context(), s, r.URL.Query())
}

// search returns one page of results for the fields of the search form.
func (p findPage) search(ctx context.Context, s *httpguard.Session, query url.Values) (html.Find, error) {
	page := html.Find{
		Text:     strings.TrimSpace(query.Get("text")),
		Severity: query.Get("severity"),
		Fixable:  query.Get("fixable") == "true",
		InUse:    query.Get("in_use") == "true",

		SeesInUse: s.SeesInUse(),
	}
	if !page.HasQuery() {
		return page, nil
	}

	slot, err := p.Finds.Acquire(ctx, s.Request.Source, 1, nil)
	if err != nil {
		return html.Find{}, err
	}
	defer slot.Release()

	found, err := p.admin.Finder.Find(ctx, s, client.FindRequest{
		Text:     page.Text,
		Severity: page.Severity,
		Fixable:  page.Fixable,
		InUse:    page.InUse,
		After:    query.Get("after"),
	})
	if err != nil {
		return html.Find{}, err
	}

	page.Found = found
	if found.Next != "" {
		query.Set("after", found.Next)
		page.Next = "/-/find?" + query.Encode()
	}
	return page, nil
}

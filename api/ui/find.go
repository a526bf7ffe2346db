package ui

import (
	"net/http"
	"net/url"
	"strings"

	"pier/api/access"
	"pier/api/client"
	"pier/api/html"
)

// findPage searches SBOMs and scan reports for a package or vulnerability, like `pier find`.
type findPage struct{ *UI }

func (p findPage) route() {
	p.mux.Handle("GET /-/find", p.page(needs(access.Catalog), p.find))
}

func (p findPage) find(r *http.Request, s *access.Session) (html.Body, error) {
	query := r.URL.Query()
	text := strings.TrimSpace(query.Get("text"))
	if text == "" {
		return html.Find{}, nil
	}

	found, err := p.admin.Finder.Find(r.Context(), s, client.FindRequest{Text: text, After: query.Get("after")})
	if err != nil {
		return nil, err
	}

	page := html.Find{Text: text, Matches: found.Matches, Searched: found.Searched}
	if found.Next != "" {
		page.Next = "/-/find?" + url.Values{"text": {text}, "after": {found.Next}}.Encode()
	}
	return page, nil
}

package ui

import (
	"net/http"
	"net/url"
	"strings"

	"pier/api/access"
	"pier/api/client"
	"pier/api/html"
)

// findPage searches the reports of images, like `pier find`.
type findPage struct{ *UI }

func (p findPage) route() { p.mux.Handle("GET /-/find", p.page(needs(access.Catalog), p.find)) }

func (p findPage) find(r *http.Request, s *access.Session) (html.Body, error) {
	query := r.URL.Query()
	in := client.FindRequest{Text: strings.TrimSpace(query.Get("text")), After: query.Get("after")}
	if in.Text == "" {
		return html.Find{}, nil
	}
	found, err := p.admin.Finder.Find(r.Context(), s, in)
	out := html.Find{Text: in.Text, Matches: found.Matches, Searched: found.Searched}
	if found.Next != "" {
		out.Next = "/-/find?" + url.Values{"text": {in.Text}, "after": {found.Next}}.Encode()
	}
	return out, err
}

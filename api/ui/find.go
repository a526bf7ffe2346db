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
	n := found.Searched
	out := html.Find{
		Text: in.Text, Images: n.Images, NoReport: n.NoReport, NotScanned: n.NotScanned, Unreadable: n.Unreadable, Cut: n.Cut,
	}
	if found.Next != "" {
		out.Next = "/-/find?" + url.Values{"text": {in.Text}, "after": {found.Next}}.Encode()
	}
	for _, m := range found.Matches {
		out.Matches = append(out.Matches, html.Match{
			Vulnerability: html.Vulnerability{
				ID: m.ID, Severity: m.Severity, Package: m.Package, Version: m.Version, Fixed: m.Fixed,
			},
			Repository: m.Repository, Platform: m.Platform, Tags: m.Tags, Report: m.Report, Pushed: m.Pushed, By: m.By,
		})
	}
	return out, err
}

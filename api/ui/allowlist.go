package ui

import (
	"net/http"
	"net/url"
	"strings"

	"pier/api/access/httpguard"
	"pier/api/admin"
	"pier/api/client"
	"pier/api/ui/html"
	"pier/internal/pattern"
)

// allowlistPages lists, adds and removes the entries of the allowlist.
type allowlistPages struct{ *UI }

func (p allowlistPages) route() {
	p.mux.Handle("GET /-/allowlist", p.page(needs(httpguard.ManageUnlessOpen), asPage(p.list)))
	p.mux.Handle("POST /-/allowlist/add", p.UI.submit(client.AddAllowlistEntry, parseAllowlistEntry))
	p.mux.Handle("POST /-/allowlist/remove", p.UI.submit(client.RemoveAllowlistEntry, parseAllowlistKey))
}

func parseAllowlistKey(form url.Values) client.AllowlistKey {
	return client.AllowlistKey{
		ID:        strings.TrimSpace(form.Get("id")),
		Pattern:   strings.TrimSpace(form.Get("pattern")),
		Namespace: form.Get("namespace"),
	}
}

func parseAllowlistEntry(form url.Values) client.AllowlistEntry {
	return client.AllowlistEntry{
		AllowlistKey: parseAllowlistKey(form),
		Reason:       form.Get("reason"),
		Expires:      strings.TrimSpace(form.Get("expires")),
	}
}

func (p allowlistPages) list(r *http.Request, s *httpguard.Session) (html.Allowlist, error) {
	entries, err := admin.CallFromPage(p.admin, s.Request, r, client.ListAllowlist, client.None{})
	if err != nil {
		return html.Allowlist{}, err
	}

	page := html.Allowlist{Draft: parseAllowlistKey(r.URL.Query()), MayChange: mayChangeSettings(s)}
	for _, entry := range entries {
		mayRemove := page.MayChange && s.Owns(pattern.Namespace(entry.Namespace))
		page.Rows = append(page.Rows, html.AllowlistRow{AllowlistEntry: entry, MayRemove: mayRemove})
	}
	return page, nil
}

// offerDismissal gives each open finding a Dismiss button, if the visitor manages the repository.
func offerDismissal(s *httpguard.Session, reports *html.Reports) {
	if !mayChangeSettings(s) || !s.Manages(reports.Repository) {
		return
	}
	for i := range reports.Findings.Rows {
		reports.Findings.Rows[i].DismissIn = reports.Repository
	}
}

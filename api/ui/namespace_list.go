package ui

import (
	"net/http"
	"net/url"
	"strings"

	"pier/api/access/httpguard"
	"pier/api/admin"
	"pier/api/client"
	"pier/api/ui/html"
)

// namespaceList shows the namespaces that the visitor manages, even the empty ones, and lets administrators add one.
type namespaceList struct{ *UI }

func (p namespaceList) route() {
	p.mux.Handle("GET /-/namespaces", p.page(needs(httpguard.Manage), p.show))
	p.mux.Handle("POST /-/namespace/add", p.UI.submit(client.AddNamespace, parseNamespace))
}

func (p namespaceList) show(r *http.Request, s *httpguard.Session) (html.Body, error) {
	rows, err := admin.CallFromPage(p.admin, s.Request, r, client.ListNamespaces, client.None{})
	return html.NamespaceList{Rows: rows, MayChange: s.Stale == nil && s.IsAdmin()}, err
}

func parseNamespace(form url.Values) client.NamespaceRequest {
	req := client.NamespaceRequest{Name: strings.TrimSpace(form.Get("name"))}
	readSettings(form, req.Settings())
	return req
}

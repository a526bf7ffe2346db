package ui

import (
	"cmp"
	"net/http"
	"net/url"

	"pier/api/access/httpguard"
	"pier/api/admin"
	"pier/api/client"
	"pier/api/ui/html"
)

// limitsPage shows what the owners of namespaces may do, and lets administrators change that.
type limitsPage struct{ *UI }

func (p limitsPage) route() {
	p.mux.Handle("GET /-/limits", p.page(needs(httpguard.Manage), p.show))
	p.mux.Handle("POST /-/limits", p.UI.submit(client.SetOwnerLimits, parseLimits))
}

func (p limitsPage) show(r *http.Request, s *httpguard.Session) (html.Body, error) {
	limits, err := admin.CallFromPage(p.admin, s.Request, r, client.GetOwnerLimits, client.None{})
	return html.OwnerLimits{OwnerLimits: limits, MayChange: s.Stale == nil && s.IsAdmin()}, err
}

func parseLimits(form url.Values) client.OwnerLimitsChange {
	change := client.OwnerLimitsChange{AllowHosts: splitNames(form.Get("allow")), RemoveHosts: form["remove"]}
	if form.Has("public") {
		change.Public = new(form.Get("public") == "yes")
	}
	if form.Has("robot-lifetime") {
		change.RobotLifetime = cmp.Or(form.Get("robot-lifetime"), "unlimited")
	}
	return change
}

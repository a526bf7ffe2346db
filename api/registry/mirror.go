package registry

import (
	"cmp"
	"net/http"
	"net/url"
	"slices"
	"strings"

	"pier/api/access"
	"pier/api/apierr"
	"pier/internal/model"
)

// headerNamespace confirms that an answer is for the registry in the parameter ns.
const headerNamespace = "OCI-Namespace"

// resolveName returns the route with the repository that the client means. A client adds ns=HOST if it uses this
// registry as a mirror of HOST. An image of HOST may have the same name as a different image here, so an unknown HOST
// is an error.
func (g *Registry) resolveName(w http.ResponseWriter, r *http.Request, rt route) (route, error) {
	all, ns := g.mirror.Upstreams(), ""
	if strings.Contains(r.URL.RawQuery, "ns=") {
		ns = r.URL.Query().Get("ns")
	}
	if ns != "" && all.Mirrors(ns) {
		rt.ns = ns
		w.Header().Set(headerNamespace, ns)
	}
	if rt.repo == "" { // a client shows the reason for a missing image, but not that for a failed ping
		return rt, nil
	}
	repo, ok := all.Resolve(rt.ns, rt.repo)
	if !ok || ns != rt.ns && !g.isOwnHost(r, ns) {
		return rt, apierr.New(404, apierr.NameUnknown, "this registry does not mirror %s/%s; `pier upstream add %[1]s` "+
			"makes it do so. If that is its own name, add it to the setting hostnames", apierr.OneLine(ns), rt.repo)
	}
	if rt.ns != "" {
		if r.Method != http.MethodGet && r.Method != http.MethodHead {
			w.Header().Set("Allow", "GET, HEAD")
			return rt, apierr.New(405, apierr.Unsupported, "a mirror only serves pulls; send this to %s itself", ns)
		}
	}
	rt.requested, rt.repo = rt.repo, repo
	return rt, nil
}

// isOwnHost reports whether a host, which may have a port, is this registry.
func (g *Registry) isOwnHost(r *http.Request, host string) bool {
	if strings.EqualFold(host, r.Host) || g.access.IsOwnName(access.HostName(host)) {
		return true
	}
	nodes, _ := g.state.Nodes() // without them, the client gets a 404 and tries its next mirror
	return slices.ContainsFunc(nodes, func(n model.Node) bool { return strings.EqualFold(n.API, host) })
}

// link returns the URL of the route for the client: with the name that it asked for, and with ns. Such a URL means the
// same on each port, and behind a proxy that adds the path of a mirror.
func (rt route) link(query url.Values) string {
	rt.repo = cmp.Or(rt.requested, rt.repo)
	if query == nil && rt.ns != "" {
		query = url.Values{"ns": {rt.ns}}
	}
	if len(query) == 0 {
		return rt.path()
	}
	return rt.path() + "?" + query.Encode()
}

// relink changes the URLs in an answer of another node, which got only the resolved name.
func (rt route) relink(h http.Header) {
	if h.Get("Location") != "" {
		h.Set("Location", rt.link(nil))
	}
	if link := h.Get("Link"); link != "" {
		h.Set("Link", strings.Replace(link, rt.path(), rt.link(url.Values{}), 1))
	}
}
